package resp

import (
	"iter"
	"strconv"
)

// Elements iterates over the elements of frame, which is a complete array, set, push or map. For a
// map it yields keys and values alternately. Each element is a complete frame that aliases the
// input. Attributes before frame are skipped; attributes before an element are part of that
// element. Other types have no elements.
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

// String returns the text of frame, which is a complete bulk string, simple string, verbatim string
// (without its format prefix) or error. The result aliases frame. ok is false for a null and for
// all other types.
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

// Int returns the value of frame, which is a complete integer reply.
func Int(frame []byte) (v int64, ok bool) {
	frame = withoutAttributes(frame)
	if len(frame) < minValueSize || frame[0] != ':' {
		return 0, false
	}
	v, err := strconv.ParseInt(string(frame[1:len(frame)-2]), 10, 64)
	return v, err == nil
}

// withoutAttributes returns frame without its leading attributes.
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

// splitAggregate parses the header of an aggregate and returns the bytes after it. It returns zero
// values if frame is not an aggregate.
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

// firstValueLen returns the length of the value at the start of p, or 0 if it is incomplete.
func firstValueLen(p []byte) int {
	var r Reply
	if n, done, _ := r.Scan(p); done {
		return n
	}
	return 0
}

// IsNull reports whether frame is a RESP2 or RESP3 null.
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
