package respclient

import (
	"fmt"
	"strconv"
	"strings"
)

// Reply is a decoded reply or push of RESP2 or RESP3.
type Reply struct {
	Kind  byte // the type byte: '+', '-', ':', '$', '*', '>', ...
	Text  string
	Elems []Reply // elements of an aggregate; in a map, names and values alternate
	Null  bool
}

// Decode decodes a frame that a Framer has accepted. Attributes are skipped.
func Decode(frame string) Reply { return decode(&frame) }

func decode(rest *string) Reply {
	end := strings.IndexByte(*rest, '\n')
	r := Reply{Kind: (*rest)[0]}
	text := (*rest)[1 : end-1]
	*rest = (*rest)[end+1:]
	if strings.IndexByte("+-:,(#", r.Kind) >= 0 {
		r.Text = text
		return r
	}
	n, _ := strconv.Atoi(text)
	switch {
	case r.Kind == '|':
		for range 2 * n {
			decode(rest)
		}
		return decode(rest)
	case r.Kind == '_' || n == -1:
		r.Null = true
	case r.Kind == '$' || r.Kind == '=' || r.Kind == '!':
		r.Text, *rest = (*rest)[:n], (*rest)[n+2:]
	default:
		if r.Kind == '%' {
			n *= 2
		}
		r.Elems = make([]Reply, n)
		for i := range r.Elems {
			r.Elems[i] = decode(rest)
		}
	}
	return r
}

// IsError reports whether r is an error reply.
func (r Reply) IsError() bool { return r.Kind == '-' || r.Kind == '!' }

// Int returns the value of an integer or a numeric string, and -1 for any other reply.
func (r Reply) Int() int64 {
	n, err := strconv.ParseInt(r.Text, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// HasPrefix reports whether r is an aggregate whose first elements have these texts.
func (r Reply) HasPrefix(texts ...string) bool {
	if len(r.Elems) < len(texts) {
		return false
	}
	for i, t := range texts {
		if r.Elems[i].Text != t {
			return false
		}
	}
	return true
}

// String formats r on one line: +OK, :1, "text", null, *[:1 "text"].
func (r Reply) String() string {
	switch {
	case r.Null:
		return "null"
	case r.Elems != nil:
		return fmt.Sprintf("%c%v", r.Kind, r.Elems)
	case r.Kind == '$':
		return strconv.Quote(r.Text)
	}
	return string(r.Kind) + r.Text
}
