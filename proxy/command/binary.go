package command

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
)

// formatVersion is the first byte of an encoded State. The fields follow in the order of
// codec.state, with numbers as varints and strings prefixed by their length. Earlier releases
// reject other versions and trailing bytes, so this format is frozen: new state needs an optional
// field in the enclosing JSON.
const formatVersion = 1

var errBadEncoding = errors.New("decode client state: invalid data or unsupported format version")

// AppendBinary appends the binary encoding of the state to b, for transfer to another process. It
// never fails.
func (s *State) AppendBinary(b []byte) ([]byte, error) {
	c := codec{b: append(b, formatVersion)}
	c.state(s)
	return c.b, nil
}

// UnmarshalBinary decodes the output of AppendBinary. On error, s is reset to the state of a new
// connection.
func (s *State) UnmarshalBinary(b []byte) error {
	*s = State{}
	if len(b) == 0 || b[0] != formatVersion {
		return errBadEncoding
	}
	c := codec{b: b[1:], decoding: true}
	if c.state(s); c.failed || len(c.b) > 0 {
		*s = State{}
		return errBadEncoding
	}
	return nil
}

// codec either appends values to b or decodes them from b, so that encoding and decoding share the
// same code.
type codec struct {
	b         []byte
	decoding  bool
	failed    bool
	lastLogin *Identity // the last login encoded or decoded
}

func (c *codec) state(s *State) {
	c.login(&s.login)
	codeUvarint(c, &s.proto)
	codeUvarint(c, &s.db)
	for i := range s.settings {
		c.bytes(&s.settings[i])
	}
	for i := range s.setBy {
		c.login(&s.setBy[i])
	}
	c.flags(&s.readonly, &s.monitor, &s.cacheEmpty, &s.unknown, &s.watching, &s.watchLost)
	codeUvarint(c, &s.notify)
	c.bytes(&s.deferredOptIn)
	c.bytes(&s.caching)
	for family := range s.subs {
		c.subscriptions(s, family)
	}
	inMulti := s.multi != nil
	if c.flags(&inMulti); inMulti {
		if c.decoding {
			s.multi = &transaction{}
		}
		c.transaction(s.multi)
	}
}

func (c *codec) subscriptions(s *State, family int) {
	all := slices.Sorted(maps.Keys(s.subs[family]))
	n := len(all)
	for codeUvarint(c, &n); n > 0 && !c.failed; n-- {
		var channel string
		var login *Identity
		if !c.decoding {
			channel, all = all[0], all[1:]
			login = s.subs[family][channel]
		}
		c.text(&channel)
		if c.login(&login); c.decoding {
			s.subscribe(family, channel, login)
		}
	}
}

func (c *codec) transaction(t *transaction) {
	c.bytes(&t.queue)
	codeUvarint(c, &t.commands)
	c.flags(&t.queueLost, &t.stateful, &t.loadsScripts, &t.aborts, &t.executing)
	codeUvarint(c, &t.pinAfterExec)
	codeUvarint(c, &t.pendingResults)
	c.failed = c.failed || t.pinAfterExec >= PinCount
}

// login encodes nil as 0, a repeat of the last login as 1, and any other login as 2 followed by its
// user and password.
func (c *codec) login(login **Identity) {
	n := 2
	switch *login {
	case nil:
		n = 0
	case c.lastLogin:
		n = 1
	}
	switch codeUvarint(c, &n); n {
	case 0:
	case 1:
		*login = c.lastLogin
	default:
		if c.decoding {
			*login = &Identity{}
		}
		c.lastLogin = *login
		c.text(&c.lastLogin.User)
		c.text(&c.lastLogin.Pass)
	}
}

func codeUvarint[T ~int | ~uint8](c *codec, n *T) {
	if !c.decoding {
		c.b = binary.AppendUvarint(c.b, uint64(*n))
		return
	}
	value, size := binary.Uvarint(c.b)
	if *n = T(value); size <= 0 || uint64(*n) != value || int(*n) < 0 {
		c.failed, c.b, *n = true, nil, 0
		return
	}
	c.b = c.b[size:]
}

// flags encodes booleans as the bits of one number.
func (c *codec) flags(all ...*bool) {
	n := 0
	for i, f := range all {
		if *f {
			n |= 1 << i
		}
	}
	codeUvarint(c, &n)
	for i, f := range all {
		*f = n&(1<<i) != 0
	}
}

// bytes encodes the length plus one, to distinguish nil from an empty slice.
func (c *codec) bytes(p *[]byte) {
	n := 0
	if *p != nil {
		n = len(*p) + 1
	}
	codeUvarint(c, &n)
	switch {
	case !c.decoding:
		c.b = append(c.b, *p...)
	case n > len(c.b)+1:
		c.failed = true
	case n > 0:
		*p, c.b = slices.Clone(c.b[:n-1]), c.b[n-1:]
	}
}

func (c *codec) text(s *string) {
	p := []byte(*s)
	c.bytes(&p)
	*s = string(p)
}
