package node

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"holdfast/resp"
)

// Reply is one complete answer, as the server sent it.
type Reply []byte

// Refusal is an error reply, without the leading "-": "NOAUTH ...".
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Refused reports whether err is a Refusal, so that the server is known to be alive.
func Refused(err error) bool {
	var refusal Refusal
	return errors.As(err, &refusal)
}

// LoginRefused reports whether err means that a login is wrong or missing.
func LoginRefused(err error) bool {
	return strings.HasPrefix(err.Error(), "NOAUTH") || strings.HasPrefix(err.Error(), "WRONGPASS") || strings.Contains(err.Error(), "invalid password")
}

// unexpectedReplyError returns the error for an answer of the wrong type. It quotes only the first line,
// which has the type: the strings of a reply to CONFIG GET may be passwords.
func unexpectedReplyError(r Reply) error {
	line, _, _ := bytes.Cut(r, []byte("\r\n"))
	return fmt.Errorf("the reply %.60q does not fit the command", line)
}

// Err returns the reply as a Refusal; nil if it is no error.
func (r Reply) Err() error {
	if r[0] != '-' {
		return nil
	}
	text, _ := resp.String(r)
	return Refusal(text)
}

// Text returns the reply as a string. For an error reply, Text and the methods below return a
// Refusal; for a reply of another type, an error that says so.
func (r Reply) Text() (string, error) {
	text, ok := resp.String(r)
	if err := r.Err(); err != nil || ok {
		return string(text), err
	}
	return "", unexpectedReplyError(r)
}

// maxEntries is how many entries an array or an INFO reply may have. Each takes much more memory
// than its bytes, and no deployment has as many replicas or Sentinels.
const maxEntries = 10_000

// List returns the elements of an array; none if it is null.
func (r Reply) List() (items []Reply, err error) {
	if r[0] != '*' {
		if err := r.Err(); err != nil {
			return nil, err
		}
		return nil, unexpectedReplyError(r)
	}
	for e := range resp.Elements(r) {
		if items = append(items, e); len(items) > maxEntries {
			return nil, unexpectedReplyError(r)
		}
	}
	return items, nil
}

// Strings returns an array of strings.
func (r Reply) Strings() ([]string, error) {
	list, err := r.List()
	items := make([]string, len(list))
	for i := 0; i < len(list) && err == nil; i++ {
		items[i], err = list[i].Text()
	}
	return items, err
}

// Fields returns an array that alternates names and values.
func (r Reply) Fields() (map[string]string, error) {
	list, err := r.Strings()
	if err == nil && len(list)%2 != 0 {
		err = unexpectedReplyError(r)
	}
	if err != nil {
		return nil, err
	}
	fields := make(map[string]string, len(list)/2)
	for i := 0; i < len(list); i += 2 {
		fields[list[i]] = list[i+1]
	}
	return fields, nil
}

// Table returns an array of Fields.
func (r Reply) Table() ([]map[string]string, error) {
	list, err := r.List()
	items := make([]map[string]string, len(list))
	for i := 0; i < len(list) && err == nil; i++ {
		items[i], err = list[i].Fields()
	}
	return items, err
}

// Info adds the fields of an INFO reply to fields.
func (r Reply) Info(fields map[string]string) error {
	text, err := r.Text()
	if err != nil {
		return err
	}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), ":"); ok {
			fields[name] = value
		}
		if len(fields) > maxEntries {
			return unexpectedReplyError(r)
		}
	}
	return nil
}

// Role returns the role in a reply to HELLO: master or replica; "" for a Sentinel or another
// reply.
func (r Reply) Role() string {
	name := ""
	for e := range resp.Elements(r) {
		text, _ := resp.String(e)
		if name == "role" {
			return string(text)
		}
		name = string(text)
	}
	return ""
}
