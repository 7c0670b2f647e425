package proxyheader

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

const (
	v2        = "\r\n\r\n\x00\r\nQUIT\n"
	v2Address = "\xc0\x00\x02\x07\x0a\x00\x00\x01\x9c\x40\x18\xeb" // 192.0.2.7:40000 to 10.0.0.1:6379
	noAddress = "invalid AddrPort"
)

var validHeaders = map[string]string{
	"PROXY TCP4 192.0.2.7 10.0.0.1 40000 6379\r\n":                                                "192.0.2.7:40000",
	"PROXY TCP6 2001:db8::7 ::1 40000 6379\r\n":                                                   "[2001:db8::7]:40000",
	"PROXY TCP6 ::ffff:192.0.2.7 ::1 40000 6379\r\n":                                              "192.0.2.7:40000",
	"PROXY UNKNOWN\r\n":                                                                           noAddress,
	"PROXY UNKNOWN 192.0.2.7 10.0.0.1 40000 6379\r\n":                                             noAddress,
	v2 + "\x21\x11\x00\x0c" + v2Address:                                                           "192.0.2.7:40000",
	v2 + "\x21\x11\x00\x10" + v2Address + "\x04\x00\x01x":                                         "192.0.2.7:40000", // with an extension
	v2 + "\x21\x11\x10\x00" + v2Address + "\x04\x0f\xf1" + strings.Repeat("x", 4081):              "192.0.2.7:40000",
	v2 + "\x21\x21\x00\x24\x20\x01\x0d\xb8" + strings.Repeat("\x00", 27) + "\x01\x9c\x40\x18\xeb": "[2001:db8::]:40000",
	v2 + "\x20\x00\x00\x00":                                                                       noAddress, // LOCAL
	v2 + "\x20\x11\x00\x0c" + v2Address:                                                           noAddress, // LOCAL, whose address must be ignored
	v2 + "\x21\x31\x00\xd8" + strings.Repeat("\x00", 216):                                         noAddress, // a Unix socket
}

func TestReadConsumesExactlyTheHeader(t *testing.T) {
	for header, want := range validHeaders {
		for _, byteWise := range []bool{false, true} {
			input := strings.NewReader(header + "PING\r\n")
			var r io.Reader = input
			if byteWise {
				r = iotest.OneByteReader(input)
			}
			got, err := Read(r)
			if err != nil || got.String() != want || input.Len() != len("PING\r\n") {
				t.Errorf("%.60q: got %v, %v with %d bytes left; want %s", header, got, err, input.Len(), want)
			}
		}
	}
}

// The reader fails after the input, so an error of Read must come without waiting for more.
func TestInvalidHeadersFailAtOnce(t *testing.T) {
	errWaited := errors.New("waited for more input")
	for input, want := range map[string]string{
		"PING\r\n":                          "does not begin with",
		"*":                                 "does not begin with",
		"\x16\x03\x01":                      "does not begin with",
		"\r\n\r\nGET":                       "does not begin with",
		"PROXY " + strings.Repeat("x", 101): "too large",
		v2 + "\x21\x11\x10\x01":             "too large",
		"PROXY TCP4 192.0.2.7\r\n":          "invalid",
		"PROXY TCP4 ::1 ::1 1 2\r\n":        "invalid",
		"PROXY TCP4 1.1.1.1 1.1.1.1 1 2\n":  "invalid",
		v2 + "\x31\x11\x00\x0c" + v2Address: "invalid",
		v2 + "\x21\x11\x00\x01x":            "invalid",
	} {
		if _, err := Read(io.MultiReader(strings.NewReader(input), iotest.ErrReader(errWaited))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", input, err, want)
		}
	}
}

func TestOnlyEmptyInputIsEOF(t *testing.T) {
	for input, want := range map[string]error{"": io.EOF, "PROXY TCP4 ": io.ErrUnexpectedEOF, v2: io.ErrUnexpectedEOF} {
		if _, err := Read(strings.NewReader(input)); err != want {
			t.Errorf("%q: got %v, want %v", input, err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	for header := range validHeaders {
		f.Add([]byte(header + "PING\r\n"))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		whole, split := bytes.NewReader(input), bytes.NewReader(input)
		addr, err := Read(whole)
		splitAddr, splitErr := Read(iotest.OneByteReader(split))
		if addr != splitAddr || (err == nil) != (splitErr == nil) || err == nil && whole.Len() != split.Len() {
			t.Errorf("in one piece: %v, %v; byte by byte: %v, %v", addr, err, splitAddr, splitErr)
		}
		if read := len(input) - whole.Len(); read > maxV2Size {
			t.Errorf("read %d bytes", read)
		}
	})
}
