package proxy

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// introduction is done once for each View, on the first connection whose user has the rights,
// before any client's command is sent: the node lists its commands and its limit for arguments,
// and gets the scripts that its predecessor had. Without it, every command is treated as a
// write.
type introduction struct {
	mu     sync.Mutex // not held while waiting for the node
	view   *sentinel.View
	over   bool            // it is done
	denied map[string]bool // users without the rights
	trying chan struct{}   // closed when the current attempt ends; nil: there is none

	commands []byte // the node's answer to COMMAND
}

// Introduction is what a node has said of itself. A successor need not ask the same process
// again: its first clients would wait for that, each for a connection of its own.
type Introduction struct {
	RunID    string `json:"RunID"`
	Commands []byte `json:"Commands"` // the answer to COMMAND
	MaxBulk  int64  `json:"MaxBulk"`
}

// Introductions returns those that are done, by master.
func (p *Proxy) Introductions() map[string]Introduction {
	all := map[string]Introduction{}
	for _, m := range p.masters {
		m.intro.mu.Lock()
		if m.intro.over {
			all[m.name] = Introduction{m.intro.view.RunID, m.intro.commands, m.maxBulk.Load()}
		}
		m.intro.mu.Unlock()
	}
	return all
}

// Recall takes over the introductions of a predecessor. It must be called before Run.
func (p *Proxy) Recall(all map[string]Introduction) {
	for _, m := range p.masters {
		if in, ok := all[m.name]; ok {
			m.intro.view, m.intro.over, m.intro.commands = &sentinel.View{RunID: in.RunID}, true, in.Commands
			m.maxBulk.Store(in.MaxBulk)
			m.table.Store(command.ParseTable(in.Commands))
		}
	}
}

// errUnintroduced is returned for a connection that waited in vain for another one's attempt.
var errUnintroduced = errors.New("the node has not listed its commands yet")

// introduce is called for each connection that is prepared. Connections wait for the attempt of
// the first; afterwards they get their full time limit again.
func (m *master) introduce(o *order, h *handshake, patience time.Duration) error {
	user := o.login.Username
	end := time.NewTimer(patience)
	defer end.Stop()
	for {
		over, first := m.intro.begin(o.view, user)
		switch {
		case over:
			return nil
		case first == nil:
			denied, err := m.present(h)
			m.intro.end(user, denied, err == nil)
			return err
		}
		select {
		case <-first:
		case <-end.C:
			return errUnintroduced
		case <-o.ctx.Done():
			return context.Cause(o.ctx)
		}
		if h.SetDeadline(time.Now().Add(patience)); o.ctx.Err() != nil {
			return context.Cause(o.ctx)
		}
	}
}

// begin reports whether nothing is left to do for this user. If not, first is the attempt to
// wait for; nil if the caller is the first.
func (in *introduction) begin(v *sentinel.View, user string) (over bool, first chan struct{}) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.view == nil || v.Seq > in.view.Seq {
		same := in.view != nil && in.over && in.view.RunID == v.RunID && v.RunID != ""
		in.view, in.over, in.denied = v, same, map[string]bool{}
	}
	if v != in.view || in.over || in.denied[user] {
		return true, nil
	}
	if in.trying != nil {
		return false, in.trying
	}
	in.trying = make(chan struct{})
	return false, nil
}

// met reports whether the node has answered under this View.
func (in *introduction) met(v *sentinel.View) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view == v && (in.over || len(in.denied) > 0)
}

// end records the result of an attempt.
func (in *introduction) end(user string, denied, answered bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	close(in.trying)
	in.trying = nil
	if denied {
		in.denied[user] = true
	}
	in.over = in.over || answered && !denied
}

// present runs the introduction, and reports whether the user lacks a right for some of it.
func (m *master) present(h *handshake) (denied bool, err error) {
	scripts := m.scripts.load()
	ask := append(command.Encode("COMMAND"), command.Encode("CONFIG", "GET", "proto-max-bulk-len")...)
	if err := h.SendRaw(append(ask, scripts.Cmd...)); err != nil {
		return false, err
	}
	commands, err := h.Next()
	if err != nil {
		return false, err
	}
	limit, err := h.Next()
	if err != nil {
		return false, err
	}
	for range scripts.Replies {
		reply, err := h.Next()
		if err != nil {
			return false, err
		}
		denied = denied || bytes.HasPrefix(reply, []byte("-NOPERM"))
	}
	if limit[0] != '-' {
		_, most := resp.FirstTwo(limit)
		m.maxBulk.Store(bulkLimit(most))
	}
	if commands[0] == '-' {
		return true, nil
	}
	m.table.Store(command.ParseTable(commands))
	m.intro.mu.Lock()
	m.intro.commands = bytes.Clone(commands)
	m.intro.mu.Unlock()
	return denied, nil
}

// bulkLimit returns the limit that a node gives; 0 if Redis would not accept such a limit.
func bulkLimit(told []byte) int64 {
	n, err := strconv.ParseInt(string(told), 10, 64)
	if err != nil || n < 1<<20 {
		return 0
	}
	return min(n, 1<<50) // far above real values, and far below where sums overflow
}
