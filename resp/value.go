package resp

import (
	"iter"
	"strconv"
)

// Elements iterates over the elements of frame, one complete array, set, push
// or map; a map gives its keys and values in turn. Each element is a complete
// frame itself and points into frame. Attributes in front of frame are passed
// over; those of an element come with it. Anything else has no elements.
func Elements(frame []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		c, count, rest := splitAggregate(withoutAttributes(frame))
		if c == classMap {
			count *= 2
		}
		for ; count > 0; count-- {
			n := firstValueLen(rest)
			if n == 0 || !yield(rest[:n:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// String is the text of frame, one complete bulk, simple or verbatim string
// (without the verbatim string's format) or error. It points into frame. A null
// and everything else is not ok.
func String(frame []byte) (s []byte, ok bool) {
	frame = withoutAttributes(frame)
	if len(frame) < minValueSize {
		return nil, false
	}
	switch frame[0] {
	case '+', '-':
		return frame[1 : len(frame)-2], true
	case '$', '!', '=':
		size, body := parseLength(frame, 1)
		if body == 0 || len(frame)-body < size {
			return nil, false
		}
		s = frame[body : body+size]
		if frame[0] == '=' && size >= 4 { // "txt:"
			s = s[4:]
		}
		return s, true
	}
	return nil, false
}

// Int is the value of frame, one complete integer.
func Int(frame []byte) (v int64, ok bool) {
	frame = withoutAttributes(frame)
	if len(frame) < minValueSize || frame[0] != ':' {
		return 0, false
	}
	v, err := strconv.ParseInt(string(frame[1:len(frame)-2]), 10, 64)
	return v, err == nil
}

// withoutAttributes is what the attributes in front of frame describe.
func withoutAttributes(frame []byte) []byte {
	for len(frame) > 0 && frame[0] == '|' {
		_, count, rest := splitAggregate(frame)
		for count *= 2; count > 0; count-- {
			n := firstValueLen(rest)
			if n == 0 {
				return nil
			}
			rest = rest[n:]
		}
		frame = rest
	}
	return frame
}

// splitAggregate is the header of frame and what follows it; a count of 0 and nothing
// if frame is no aggregate.
func splitAggregate(frame []byte) (c typeClass, count int, rest []byte) {
	if len(frame) == 0 || typeClasses[frame[0]] < classArray {
		return 0, 0, nil
	}
	count, next := parseLength(frame, 1)
	if next == 0 {
		return 0, 0, nil
	}
	return typeClasses[frame[0]], count, frame[next:]
}

// firstValueLen is the length of the value that p begins with, 0 if it is not all there.
func firstValueLen(p []byte) int {
	var r Reply
	if n, done, _ := r.Scan(p); done {
		return n
	}
	return 0
}

// IsNull reports whether a reply is a null, in either protocol.
func IsNull(frame []byte) bool {
	return frame[0] == '_' || len(frame) > 1 && (frame[0] == '*' || frame[0] == '$') && frame[1] == '-'
}

// FirstTwo returns the first two elements of an aggregate as text.
func FirstTwo(frame []byte) (a, b []byte) {
	i := 0
	for e := range Elements(frame) {
		text, _ := String(e)
		if i == 0 {
			a = text
		} else {
			return a, text
		}
		i++
	}
	return a, nil
}
