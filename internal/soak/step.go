package soak

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// step is one command and its expected reply.
type step struct {
	request       string // encoded request
	want          string // exact expected frame; ignored if match is set
	match         func(frame string) bool
	dependsOnData bool // the reply depends on previously stored data
	mayBeNull     bool // a fault may make the reply null: an EXEC whose WATCH was lost, or a pop whose reply was lost
}

// summary returns the command as it is shown in the history.
func (t step) summary() string { return truncate(strings.ReplaceAll(t.request, "\r\n", " ")) }

func expect(want string, args ...string) step { return step{request: request(args...), want: want} }

// expectStored returns a step whose reply depends on stored data.
func expectStored(want string, args ...string) step {
	return step{request: request(args...), want: want, dependsOnData: true}
}

func expectPrefix(prefix string, args ...string) step {
	return step{request: request(args...), match: func(f string) bool { return strings.HasPrefix(f, prefix) }}
}

// roundTrip sends the steps as a pipeline and checks the replies. The error is errProxyClosed or
// errMismatch. After errProxyClosed the client must not rely on anything that it stored.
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

// sendAndCheck sends steps and checks the replies. since is the fault snapshot from the start of
// the round trip, which may have included earlier steps.
func (k *conn) sendAndCheck(steps []step, since faultSnapshot) error {
	k.send(steps)
	k.maybePause() // pause with the replies unread
	for _, t := range steps {
		if err := k.checkReply(t, since); err != nil {
			return err
		}
	}
	return nil
}

// shouldPause randomly decides whether the client pauses in the middle of an action, so that a
// reload can happen at that point.
func (k *conn) shouldPause() bool { return k.run.ReloadInterval > 0 && k.chance(3) }
func (k *conn) pause()            { time.Sleep(time.Duration(k.rng.Int64N(int64(2 * k.run.ReloadInterval)))) }

func (k *conn) maybePause() {
	if k.shouldPause() {
		k.pause()
	}
}

// send writes the steps without waiting for replies. Data that may exceed the socket buffers is
// written in a goroutine, so that the caller can read concurrently.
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

// write blocks until s is written or the connection closes. It ignores errors, because the next
// read detects them.
func (k *conn) write(s string) { _, _ = k.nc.Write([]byte(s)) }

// checkReply reads one reply and checks it against the step.
func (k *conn) checkReply(t step, since faultSnapshot) error {
	f, err := k.readReply()
	switch {
	case errors.Is(err, errProxyClosed) && k.run.noFaultSince(since):
		return k.reportMismatch("connection closed before the reply to %s", t.summary())
	case errors.Is(err, errProxyClosed) && k.run.noKillSince(since) && len(k.in) == 0 && !k.writeClosed:
		return k.reportMismatch("connection closed by a failover before the reply to %s", t.summary())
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
		return k.reportMismatch("%s: got %q, want %q", t.summary(), truncate(f), truncate(t.want))
	}
	switch {
	case strings.HasPrefix(f, "-UNCERTAIN "), strings.HasPrefix(f, "-MASTERDOWN "), strings.HasPrefix(f, "-EXECABORT "):
		k.run.unknown.Add(1)
		k.keysUnknown = true
		return nil
	case t.mayBeNull && f == k.nullArray():
		k.keysUnknown = true
		return nil
	case t.dependsOnData && (f[0] == t.want[0] || f == "_\r\n" || f == "$-1\r\n" || f == "*-1\r\n"): // either protocol's null is accepted, because HELLO may follow
		// A resent read can see the effect of a later command in the same pipeline. That command's
		// outcome is then reported as unknown.
		k.staleReplies = append(k.staleReplies, fmt.Sprintf("%s: got %q, want %q", t.summary(), truncate(f), truncate(t.want)))
		return nil
	}
	return k.reportMismatch("%s: got %q, want %q (during a fault)", t.summary(), truncate(f), truncate(t.want))
}

func (t step) matches(f string) bool {
	if t.match != nil {
		return t.match(f)
	}
	return f == t.want
}
