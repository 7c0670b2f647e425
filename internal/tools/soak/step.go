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
func (st step) summary() string { return truncate(strings.ReplaceAll(st.request, "\r\n", " ")) }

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
func (c *conn) roundTrip(steps ...step) error {
	since := c.run.snapshotFaults()
	if len(steps) > 1 && c.shouldPause() {
		at := 1 + c.rng.IntN(len(steps)-1)
		if err := c.sendAndCheck(steps[:at], since); err != nil {
			return err
		}
		c.pause()
		steps = steps[at:]
	}
	return c.sendAndCheck(steps, since)
}

// sendAndCheck sends steps and checks the replies. since is the fault snapshot from the start of
// the round trip, which may have included earlier steps.
func (c *conn) sendAndCheck(steps []step, since faultSnapshot) error {
	c.send(steps)
	c.maybePause() // pause with the replies unread
	for _, st := range steps {
		if err := c.checkReply(st, since); err != nil {
			return err
		}
	}
	return nil
}

// shouldPause randomly decides whether the client pauses in the middle of an action, so that a
// reload can happen at that point.
func (c *conn) shouldPause() bool { return c.run.ReloadInterval > 0 && c.chance(3) }
func (c *conn) pause()            { time.Sleep(time.Duration(c.rng.Int64N(int64(2 * c.run.ReloadInterval)))) }

func (c *conn) maybePause() {
	if c.shouldPause() {
		c.pause()
	}
}

// send writes the steps without waiting for replies. Data that may exceed the socket buffers is
// written in a goroutine, so that the caller can read concurrently.
func (c *conn) send(steps []step) {
	var b strings.Builder
	for _, st := range steps {
		b.WriteString(st.request)
		c.addHistory("> %s", st.summary())
	}
	if b.Len() <= 64<<10 {
		all := b.String()
		if c.shouldPause() {
			at := c.rng.IntN(len(all))
			c.write(all[:at])
			c.pause()
			all = all[at:]
		}
		c.write(all)
		return
	}
	go c.write(b.String())
}

// write blocks until s is written or the connection closes. It ignores errors, because the next
// read detects them.
func (c *conn) write(s string) { _, _ = c.nc.Write([]byte(s)) }

// checkReply reads one reply and checks it against the step.
func (c *conn) checkReply(st step, since faultSnapshot) error {
	f, err := c.readReply()
	switch {
	case errors.Is(err, errProxyClosed) && c.run.noFaultSince(since):
		return c.reportMismatch("connection closed before the reply to %s", st.summary())
	case errors.Is(err, errProxyClosed) && c.run.noKillSince(since) && len(c.in) == 0 && !c.writeClosed &&
		!(c.subscribed && c.run.ReloadInterval > 0): // a failover during a reload closes subscribers
		return c.reportMismatch("connection closed by a failover before the reply to %s", st.summary())
	case errors.Is(err, errProxyClosed):
		c.run.disconnects.Add(1)
		c.keysUnknown = true
		return err
	case err != nil:
		return err
	}
	c.run.commands.Add(1)
	c.addHistory("  < %q", truncate(f))
	if st.matches(f) {
		return nil
	}
	if c.run.noFaultSince(since) {
		return c.reportMismatch("%s: got %q, want %q", st.summary(), truncate(f), truncate(st.want))
	}
	switch {
	case strings.HasPrefix(f, "-UNCERTAIN "), strings.HasPrefix(f, "-MASTERDOWN "), strings.HasPrefix(f, "-EXECABORT "):
		c.run.unknown.Add(1)
		c.keysUnknown = true
		return nil
	case st.mayBeNull && f == c.nullArray():
		c.keysUnknown = true
		return nil
	case st.dependsOnData && (f[0] == st.want[0] || f == "_\r\n" || f == "$-1\r\n" || f == "*-1\r\n"): // either protocol's null is accepted, because HELLO may follow
		// A resent read can see the effect of a later command in the same pipeline. That command's
		// outcome is then reported as unknown.
		c.staleReplies = append(c.staleReplies, fmt.Sprintf("%s: got %q, want %q", st.summary(), truncate(f), truncate(st.want)))
		return nil
	}
	return c.reportMismatch("%s: got %q, want %q (during a fault)", st.summary(), truncate(f), truncate(st.want))
}

func (st step) matches(f string) bool {
	if st.match != nil {
		return st.match(f)
	}
	return f == st.want
}
