package command

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
)

// The binary form of a State, for another process: one byte with the version, then the fields
// in the order of wire.state. Numbers are varints; strings follow their size. Earlier releases
// refuse another version and any additional byte, so this form is fixed: new state needs an
// optional field in the JSON around it.
const version = 1

var errForm = errors.New("no state of a connection in the form of this version")

// AppendBinary appends the binary form of the state to b. It never fails.
func (v *State) AppendBinary(b []byte) ([]byte, error) {
	w := wire{b: append(b, version)}
	w.state(v)
	return w.b, nil
}

// UnmarshalBinary reads the binary form. After an error, v is the state of a new connection.
func (v *State) UnmarshalBinary(b []byte) error {
	*v = State{}
	if len(b) == 0 || b[0] != version {
		return errForm
	}
	w := wire{b: b[1:], reads: true}
	if w.state(v); w.failed || len(w.b) > 0 {
		*v = State{}
		return errForm
	}
	return nil
}

// wire either appends the values that it is given to b, or reads them from b, so that the same
// code does both.
type wire struct {
	b      []byte
	reads  bool
	failed bool
	last   *Identity // the last login written or read
}

func (w *wire) state(v *State) {
	w.login(&v.who)
	number(w, &v.proto)
	number(w, &v.db)
	for i := range v.settings {
		w.bytes(&v.settings[i])
	}
	for i := range v.by {
		w.login(&v.by[i])
	}
	w.flags(&v.readonly, &v.monitor, &v.uncached, &v.elsewhere, &v.watching, &v.broken)
	number(w, &v.notify)
	w.bytes(&v.optIn)
	w.bytes(&v.caching)
	for family := range v.subs {
		w.subscriptions(v, family)
	}
	open := v.multi != nil
	if w.flags(&open); open {
		if w.reads {
			v.multi = &transaction{}
		}
		w.transaction(v.multi)
	}
}

func (w *wire) subscriptions(v *State, family int) {
	all := slices.Sorted(maps.Keys(v.subs[family]))
	n := len(all)
	for number(w, &n); n > 0 && !w.failed; n-- {
		var channel string
		var who *Identity
		if !w.reads {
			channel, all = all[0], all[1:]
			who = v.subs[family][channel]
		}
		w.text(&channel)
		if w.login(&who); w.reads {
			v.subscribe(family, channel, who)
		}
	}
}

func (w *wire) transaction(t *transaction) {
	w.bytes(&t.queue)
	number(w, &t.commands)
	w.flags(&t.lost, &t.stateful, &t.scripts, &t.aborts, &t.running)
	number(w, &t.lasts)
	number(w, &t.more)
	w.failed = w.failed || t.lasts >= PinCount
}

// login encodes no login as 0, the same as the last one as 1, and another as 2 followed by its
// strings.
func (w *wire) login(who **Identity) {
	n := 2
	switch *who {
	case nil:
		n = 0
	case w.last:
		n = 1
	}
	switch number(w, &n); n {
	case 0:
	case 1:
		*who = w.last
	default:
		if w.reads {
			*who = &Identity{}
		}
		w.last = *who
		w.text(&w.last.User)
		w.text(&w.last.Pass)
	}
}

func number[T ~int | ~uint8](w *wire, n *T) {
	if !w.reads {
		w.b = binary.AppendUvarint(w.b, uint64(*n))
		return
	}
	read, size := binary.Uvarint(w.b)
	if *n = T(read); size <= 0 || uint64(*n) != read || int(*n) < 0 {
		w.failed, w.b, *n = true, nil, 0
		return
	}
	w.b = w.b[size:]
}

// flags encodes booleans as one number, a bit for each.
func (w *wire) flags(all ...*bool) {
	n := 0
	for i, f := range all {
		if *f {
			n |= 1 << i
		}
	}
	number(w, &n)
	for i, f := range all {
		*f = n&(1<<i) != 0
	}
}

// bytes encodes the size plus one, so that nil and empty slices stay different.
func (w *wire) bytes(p *[]byte) {
	n := 0
	if *p != nil {
		n = len(*p) + 1
	}
	number(w, &n)
	switch {
	case !w.reads:
		w.b = append(w.b, *p...)
	case n > len(w.b)+1:
		w.failed = true
	case n > 0:
		*p, w.b = slices.Clone(w.b[:n-1]), w.b[n-1:]
	}
}

func (w *wire) text(s *string) {
	p := []byte(*s)
	w.bytes(&p)
	*s = string(p)
}
