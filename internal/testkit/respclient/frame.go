package respclient

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
)

// ErrMalformed is wrapped by the error for received data that is not RESP.
var ErrMalformed = errors.New("malformed reply")

// maxLength bounds an announced length or count. Redis allows 512 MiB by default.
const maxLength = 1 << 30

// Framer finds where replies end. It resumes where the last call stopped, so a large
// reply is scanned once. The zero value is ready to use.
type Framer struct {
	offset    int // offset of the first value that has not been scanned
	remaining int // number of values left in the frame
}

// Cut removes the next reply or push from in and returns it, with its attributes.
// ok is false if it is incomplete; until then, in may only be appended to.
func (f *Framer) Cut(in *[]byte) (frame string, ok bool, err error) {
	for f.remaining = max(f.remaining, 1); f.remaining > 0; {
		size, children, err := scan((*in)[f.offset:])
		if size == 0 {
			return "", false, err
		}
		f.offset += size
		f.remaining += children - 1
	}
	frame = string((*in)[:f.offset])
	*in, f.offset = (*in)[f.offset:], 0
	return frame, true, nil
}

// scan returns the size of the scalar or aggregate header at the start of p, or 0 if it
// is incomplete, and the number of values that it announces.
func scan(p []byte) (size, children int, err error) {
	size = bytes.IndexByte(p, '\n') + 1
	if size == 0 {
		return 0, 0, nil
	}
	line := p[:size]
	if size < 3 || line[size-2] != '\r' {
		return malformed(line)
	}
	switch line[0] {
	case '+', '-', ':', ',', '(', '#', '_':
		return size, 0, nil
	}
	n, err := strconv.Atoi(string(line[1 : size-2]))
	if err != nil || line[1] == '+' || n < -1 || n > maxLength {
		return malformed(line)
	}
	switch line[0] {
	case '$', '=', '!':
		if n == -1 {
			return size, 0, nil
		}
		if size += n + 2; len(p) < size {
			return 0, 0, nil
		}
		if end := p[size-2 : size]; string(end) != "\r\n" {
			return 0, 0, fmt.Errorf("%w: %q ends in %q", ErrMalformed, line, end)
		}
		return size, 0, nil
	case '*', '~', '>':
		return size, max(n, 0), nil
	case '%':
		return size, 2 * max(n, 0), nil
	case '|': // pairs, and then the value that they describe
		return size, 2*max(n, 0) + 1, nil
	}
	return malformed(line)
}

func malformed(line []byte) (int, int, error) {
	return 0, 0, fmt.Errorf("%w %.100q", ErrMalformed, line)
}

// readBuffers are pooled, so that a connection retains only the data that it has received.
var readBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// Fill reads once from r and appends to in. It returns an error only if nothing was read.
func Fill(r io.Reader, in *[]byte) error {
	buf := readBuffers.Get().(*[64 << 10]byte)
	defer readBuffers.Put(buf)
	n, err := r.Read(buf[:])
	if *in = append(*in, buf[:n]...); n > 0 {
		return nil
	}
	return err
}

// ReadFrame removes the next frame from the buffer in and returns it, reading from r as needed.
// After an error, the incomplete frame stays in the buffer, and the call can be repeated.
func ReadFrame(r io.Reader, in *[]byte) (string, error) {
	var f Framer
	for {
		if frame, ok, err := f.Cut(in); ok || err != nil {
			return frame, err
		}
		if err := Fill(r, in); err != nil {
			return "", err
		}
	}
}

// Request encodes a command.
func Request(args ...string) string { return string(appendRequest(nil, args)) }

func appendRequest(out []byte, args []string) []byte {
	out = fmt.Appendf(out, "*%d\r\n", len(args))
	for _, a := range args {
		out = strconv.AppendInt(append(out, '$'), int64(len(a)), 10)
		out = append(append(append(out, "\r\n"...), a...), "\r\n"...)
	}
	return out
}

// Bulk encodes a string.
func Bulk(s string) string { return "$" + strconv.Itoa(len(s)) + "\r\n" + s + "\r\n" }

// Integer encodes a number.
func Integer(n int) string { return ":" + strconv.Itoa(n) + "\r\n" }

// Array encodes an array of frames.
func Array(e ...string) string { return "*" + strconv.Itoa(len(e)) + "\r\n" + strings.Join(e, "") }

// Push encodes a RESP3 push of frames.
func Push(e ...string) string { return ">" + strconv.Itoa(len(e)) + "\r\n" + strings.Join(e, "") }
