package proxy

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"
)

// The lists hold pointers to fields instead of names, so that they follow a rename.

// sentFields are the fields that the receiver of a session gets or finds again.
func sentFields(s *session) []any {
	return []any{
		&s.on, &s.site, &s.id, &s.fd, &s.via, &s.state, &s.pend, &s.up,
		&s.in.buf, &s.in.backlog.chunks, &s.in.lasting, &s.in.stalled,
		&s.out.buf, &s.out.replies, &s.out.braced,
		&s.sent.at, &s.sent.on, &s.sent.scattered,
		&s.pin.why, &s.pin.forGood, &s.pin.unknown, &s.pin.run, &s.pin.runWhy,
		&s.wait.since, &s.wait.tries,
		&s.login.access, &s.login.authed, &s.login.excused,
		&s.others.asked, &s.others.redirect,
		&s.record.since, &s.record.commands, &s.record.in, &s.record.out,
	}
}

// blockingFields are the fields that keep a session from moving, each with a function that sets
// such a value. The receiver derives their other values again.
func blockingFields(s *session) map[any]func() {
	shed := func() { s.in.shedding.with = answerExpired }
	return map[any]func(){
		&s.tls:                  func() { s.tls = &secure{} }, // to another node; in a reload it stays and is relayed
		&s.phase:                func() { s.phase = phasePaused },
		&s.in.part:              func() { s.in.part = partPassed },
		&s.in.shedding.with:     shed,
		&s.in.shedding.stateful: shed, // only set together with it
		&s.in.shedding.unheard:  shed, // likewise
		&s.in.shedding.multi:    func() { s.in.shedding.multi = multiBegun },
		&s.in.backlog.size:      func() { s.in.backlog.size = movedBacklog + 1 },
		&s.in.gone:              func() { s.in.gone = true },
		&s.in.eof:               func() { s.in.eof = true },
		&s.out.held:             func() { s.out.held = &withheld{} },
		&s.out.deaf:             func() { s.out.deaf = true },
		&s.out.untold:           func() { s.out.untold = true },
		&s.seat.heading:         func() { s.seat.heading = &key{} },
		&s.login.prove:          func() { s.login.prove = true },
		&s.sight.batch:          func() { s.sight.batch = &batch{} },
		&s.end.failed:           func() { s.end.failed = errors.New("protocol error") },
		&s.end.closing:          func() { s.end.closing = true },
		&s.end.unwanted:         func() { s.end.unwanted = true },
	}
}

// droppedFields are the fields that start anew in the receiver.
func droppedFields(s *session) []any {
	return []any{
		// The receiver scans the input again.
		&s.in.scanned, &s.in.req,
		// Bookkeeping of the loop.
		&s.in.kept, &s.in.backlog.drained, &s.in.left, &s.in.listed, &s.traffic,
		&s.wait.notBefore, &s.wait.turn, &s.wait.trunk, &s.wait.weight,
		&s.seat.lane, &s.seat.no, &s.seat.place, &s.seat.queued, &s.seat.parked,
		// Only set while a reply is handled, or while the session closes.
		&s.out.wrote, &s.out.yield, &s.end.why,
		// The drain and the move of this process.
		&s.end.parting, &s.end.told, &s.end.called, &s.end.doubled, &s.end.fetched,
		// The receiver asks the master before the next read from a replica.
		&s.sight.stream, &s.sight.offset, &s.sight.at, &s.sight.wanted,
		// One sample of the latency is lost.
		&s.watch.answered, &s.watch.on, &s.watch.since, &s.watch.sent,
	}
}

// fieldNames returns the name of each field of s by a pointer to it. Structs of this package are
// replaced by their fields.
func fieldNames(s *session) map[any]string {
	names := map[any]string{}
	top := reflect.ValueOf(s).Elem()
	var walk func(name string, v reflect.Value)
	walk = func(name string, v reflect.Value) {
		if path := v.Type().PkgPath(); v.Kind() != reflect.Struct || path != "" && path != top.Type().PkgPath() {
			names[reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Interface()] = name
			return
		}
		for f, value := range v.Fields() {
			walk(name+"."+f.Name, value)
		}
	}
	walk(top.Type().Name(), top)
	return names
}

func TestFormatClassifiesEachSessionField(t *testing.T) {
	s := &session{}
	listed := map[any]int{}
	for _, field := range slices.Concat(sentFields(s), droppedFields(s)) {
		listed[field]++
	}
	for field := range blockingFields(s) {
		listed[field]++
	}
	names := fieldNames(s)
	for field, name := range names {
		if listed[field] != 1 {
			t.Errorf("%s is listed %d times; it must be in one of sentFields, blockingFields and droppedFields", name, listed[field])
		}
	}
	for field := range listed {
		if names[field] == "" {
			t.Errorf("a listed %T does not point to a single field", field)
		}
	}
}

func TestFormatBlockingFieldsKeepASession(t *testing.T) {
	s := &session{}
	names := fieldNames(s)
	moves := func() bool { return !s.remains() && s.whole() && !s.anchored(time.Now()) }
	for field, set := range blockingFields(s) {
		*s = session{on: &listener{}}
		if !moves() {
			t.Fatal("a new session cannot move")
		}
		set()
		if moves() {
			t.Errorf("a session moves although %s is set", names[field])
		}
	}
}
