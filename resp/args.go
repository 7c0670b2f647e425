package resp

import (
	"bytes"
	"slices"
	"strconv"
)

// AppendRequest appends a multibulk request with the given arguments to dst.
func AppendRequest(dst []byte, words ...string) []byte {
	dst = strconv.AppendInt(append(dst, '*'), int64(len(words)), 10)
	for _, w := range words {
		dst = strconv.AppendInt(append(dst, "\r\n$"...), int64(len(w)), 10)
		dst = append(append(dst, "\r\n"...), w...)
	}
	return append(dst, "\r\n"...)
}

// Args appends the arguments of frame, a complete request, to dst. The arguments alias frame,
// except for inline arguments that had to be copied to remove quotes or escapes. If frame is
// incomplete, Args appends the arguments that it can read.
func Args(dst [][]byte, frame []byte) [][]byte {
	if len(frame) == 0 {
		return dst
	}
	if frame[0] != '*' {
		return splitLine(dst, frame)
	}
	count, n := parseLength(frame, 1)
	dst = slices.Grow(dst, min(count, len(frame)/minArgSize))
	for ; count > 0 && n < len(frame) && frame[n] == '$'; count-- {
		size, body := parseLength(frame, n+1)
		end := body + size
		if body == 0 || end > len(frame) {
			break
		}
		dst = append(dst, frame[body:end:end])
		n = end + 2
	}
	return dst
}

// Name returns the command name of the request at the start of p, or nil if the request is empty or
// the name is incomplete. The result aliases p, with the same exception as for Args.
func Name(p []byte) []byte {
	// Fast path for a one-digit count and length, as in "*3\r\n$3\r\nSET".
	if len(p) > 8 && p[0] == '*' && p[2] == '\r' && p[4] == '$' && p[6] == '\r' {
		if size := int(p[5] - '0'); size <= 9 && p[1]-'1' < 9 && len(p)-8 >= size {
			return p[8 : 8+size : 8+size]
		}
	}
	return nameSlow(p)
}

func nameSlow(p []byte) []byte {
	if len(p) == 0 {
		return nil
	}
	if p[0] != '*' {
		return inlineName(p)
	}
	count, n := parseLength(p, 1)
	if count == 0 || n >= len(p) || p[n] != '$' {
		return nil
	}
	size, body := parseLength(p, n+1)
	if body == 0 || len(p)-body < size {
		return nil
	}
	return p[body : body+size : body+size]
}

func inlineName(p []byte) []byte {
	end := bytes.IndexByte(p, '\n')
	if end < 0 {
		return nil
	}
	name, _ := nextWord(p[:end], 0)
	return name
}
