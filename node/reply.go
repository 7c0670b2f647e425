package node

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"holdfast/resp"
)

// Reply is one complete RESP reply, as sent by the server.
type Reply []byte

// Refusal is an error reply, without the leading "-": "NOAUTH ...".
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Refused reports whether err is a Refusal, which implies that the server is running.
func Refused(err error) bool {
	var refusal Refusal
	return errors.As(err, &refusal)
}

// LoginRefused reports whether err means that credentials are wrong or missing.
func LoginRefused(err error) bool {
	return strings.HasPrefix(err.Error(), "NOAUTH") || strings.HasPrefix(err.Error(), "WRONGPASS") || strings.Contains(err.Error(), "invalid password")
}

// unexpectedReplyError returns the error for a reply of the wrong type. It quotes only the first
// line, which shows the type, because a reply to CONFIG GET may contain passwords.
func unexpectedReplyError(r Reply) error {
	line, _, _ := bytes.Cut(r, []byte("\r\n"))
	return fmt.Errorf("unexpected reply %.60q: wrong type or size for the command", line)
}

// Err returns the reply as a Refusal, or nil if it is not an error reply.
func (r Reply) Err() error {
	if r[0] != '-' {
		return nil
	}
	text, _ := resp.String(r)
	return Refusal(text)
}

// Text returns the reply as a string. Text and the methods below return a Refusal for an error
// reply, and another error for a reply of the wrong type.
func (r Reply) Text() (string, error) {
	text, ok := resp.String(r)
	if err := r.Err(); err != nil || ok {
		return string(text), err
	}
	return "", unexpectedReplyError(r)
}

// maxEntries limits the entries in an array or an INFO reply. A parsed entry takes much more memory
// than its wire size, and no deployment has this many replicas or Sentinels.
const maxEntries = 10_000

// List returns the elements of an array reply. A null array has none.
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

// Strings parses an array of strings.
func (r Reply) Strings() ([]string, error) {
	list, err := r.List()
	items := make([]string, len(list))
	for i := 0; i < len(list) && err == nil; i++ {
		items[i], err = list[i].Text()
	}
	return items, err
}

// Fields parses an array of alternating names and values.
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

// Table parses an array whose elements have the form that Fields accepts.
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

// Role returns the role in a HELLO reply: "master" or "replica". It returns "" for a Sentinel or
// any other reply.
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
