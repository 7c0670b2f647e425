package soak

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// step is one command and what answers it.
type step struct {
	request       string // the bytes of the request
	want          string // the whole frame; or
	match         func(frame string) bool
	dependsOnData bool // the answer depends on what was stored before
	mayBeNull     bool // a fault may make it null: an EXEC whose WATCH is lost, a pop whose answer was
}

// summary is the command as it stands in a history.
func (t step) summary() string { return truncate(strings.ReplaceAll(t.request, "\r\n", " ")) }

func expect(want string, args ...string) step { return step{request: request(args...), want: want} }

// expectStored is a turn whose answer depends on what was stored.
func expectStored(want string, args ...string) step {
	return step{request: request(args...), want: want, dependsOnData: true}
}

func expectPrefix(prefix string, args ...string) step {
	return step{request: request(args...), match: func(f string) bool { return strings.HasPrefix(f, prefix) }}
}

// roundTrip sends all turns at once and judges what comes. The error is errProxyClosed or
// errMismatch; after errProxyClosed the client must not rely on anything it stored.
func (k *conn) roundTrip(steps ...step) error {
	since := k.run.snapshotFaults()
	if len(steps) > 1 && k.shouldPause() {
		at := 1 + k.rng.IntN(len(steps)-1)
		if err := k.sendAndCheck(steps[:at], since); err != nil {
			return err
		}
		k.pause()
		steps = steps[at:]
	}
	return k.sendAndCheck(steps, since)
}

// sendAndCheck is say for turns before which others may have been said, when all was calm or not.
func (k *conn) sendAndCheck(steps []step, since faultSnapshot) error {
	k.send(steps)
	k.maybePause() // with its replies unread
	for _, t := range steps {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	return nil
}

// shouldPause says whether the client pauses in the middle of something, so that a reload meets it
// there; dwell is that pause.
func (k *conn) shouldPause() bool { return k.run.ReloadInterval > 0 && k.chance(3) }
func (k *conn) pause()            { time.Sleep(time.Duration(k.rng.Int64N(int64(2 * k.run.ReloadInterval)))) }

func (k *conn) maybePause() {
	if k.shouldPause() {
		k.pause()
	}
}

// send writes without waiting for answers, and beside the reading when it is
// more than the sockets may take.
func (k *conn) send(steps []step) {
	var b strings.Builder
	for _, t := range steps {
		b.WriteString(t.request)
		k.addHistory("> %s", t.summary())
	}
	if b.Len() <= 64<<10 {
		all := b.String()
		if k.shouldPause() {
			at := k.rng.IntN(len(all))
			k.write(all[:at])
			k.pause()
			all = all[at:]
		}
		k.write(all)
		return
	}
	go k.write(b.String())
}

// write ends with the last byte or the connection; that it failed is seen in what
// comes back.
func (k *conn) write(s string) { _, _ = k.nc.Write([]byte(s)) }

// checkReply reads one reply and says whether it fits.
func (k *conn) checkReply(t step, since faultSnapshot) error {
	f, err := k.readReply()
	switch {
	case errors.Is(err, errProxyClosed) && k.run.noFaultSince(since):
		return k.reportMismatch("ended instead of answering %s", t.summary())
	case errors.Is(err, errProxyClosed) && k.run.noKillSince(since) && len(k.in) == 0 && !k.writeClosed:
		return k.reportMismatch("ended by a change of master instead of answering %s", t.summary())
	case errors.Is(err, errProxyClosed):
		k.run.disconnects.Add(1)
		k.keysUnknown = true
		return err
	case err != nil:
		return err
	}
	k.run.commands.Add(1)
	k.addHistory("  < %q", truncate(f))
	if t.matches(f) {
		return nil
	}
	if k.run.noFaultSince(since) {
		return k.reportMismatch("%s: answered %q, not %q", t.summary(), truncate(f), truncate(t.want))
	}
	switch {
	case strings.HasPrefix(f, "-UNCERTAIN "), strings.HasPrefix(f, "-MASTERDOWN "), strings.HasPrefix(f, "-EXECABORT "):
		k.run.unknown.Add(1)
		k.keysUnknown = true
		return nil
	case t.mayBeNull && f == k.nullArray():
		k.keysUnknown = true
		return nil
	case t.dependsOnData && (f[0] == t.want[0] || f == "_\r\n" || f == "$-1\r\n" || f == "*-1\r\n"): // HELLO may follow
		// A read that was sent again sees what a later command of the same
		// pipeline has done, whose own answer is then unknown.
		k.staleReplies = append(k.staleReplies, fmt.Sprintf("%s: answered %q, not %q", t.summary(), truncate(f), truncate(t.want)))
		return nil
	}
	return k.reportMismatch("%s: answered %q, not %q (during a fault)", t.summary(), truncate(f), truncate(t.want))
}

func (t step) matches(f string) bool {
	if t.match != nil {
		return t.match(f)
	}
	return f == t.want
}
