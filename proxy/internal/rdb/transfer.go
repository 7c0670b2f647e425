// Package rdb finds the end of the snapshot that a node sends in reply to SYNC.
package rdb

import (
	"bytes"
	"strconv"
)

const maxHeader = 1 << 10

// Transfer scans one reply. That is any number of newlines, and then either "$<length>\r\n" and the
// data, or "$EOF:<mark>\r\n", the data and the mark. Any other line, such as an error, ends it.
type Transfer struct {
	header []byte
	left   uint64 // bytes of data to come, if the length was announced
	mark   []byte
	tail   []byte // the last bytes of data
}

// Scan returns how many bytes of p belong to the reply, and whether they complete it.
func (t *Transfer) Scan(p []byte) (n int, done bool) {
	for ; t.left == 0 && len(t.mark) == 0; n++ {
		switch {
		case n == len(p):
			return n, false
		case len(t.header) == maxHeader:
			return n, true
		case p[n] != '\n':
			t.header = append(t.header, p[n])
		case len(t.header) > 0 && !t.parseHeader():
			return n + 1, true
		}
	}
	if len(t.mark) == 0 {
		size := min(t.left, uint64(len(p)-n))
		t.left -= size
		return n + int(size), t.left == 0
	}
	// The node sends nothing after the mark until it gets REPLCONF ACK.
	t.tail = append(t.tail, p[max(n, len(p)-len(t.mark)):]...)
	t.tail = t.tail[max(0, len(t.tail)-len(t.mark)):]
	return len(p), bytes.Equal(t.tail, t.mark)
}

// parseHeader reports whether data follows the header.
func (t *Transfer) parseHeader() bool {
	line := bytes.TrimSuffix(t.header, []byte("\r"))
	if mark, ok := bytes.CutPrefix(line, []byte("$EOF:")); ok {
		t.mark = mark
	} else if length, ok := bytes.CutPrefix(line, []byte("$")); ok {
		t.left, _ = strconv.ParseUint(string(length), 10, 64) // 0 if it is no number
	}
	return t.left > 0 || len(t.mark) > 0
}
