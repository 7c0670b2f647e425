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

// serverInfoLoader is done once for each View, on the first connection whose user has the rights,
// before any client's command is sent: the node lists its commands and its limit for arguments,
// and gets the scripts that its predecessor had. Without it, every command is treated as a
// write.
type serverInfoLoader struct {
	mu          sync.Mutex // not held while waiting for the node
	view        *sentinel.View
	done        bool            // it is done
	deniedUsers map[string]bool // users without the rights
	attempt     chan struct{}   // closed when the current attempt ends; nil: there is none

	commands []byte // the node's answer to COMMAND
}

// ServerInfo is what a node has said of itself. A successor need not ask the same process
// again: its first clients would wait for that, each for a connection of its own.
type ServerInfo struct {
	RunID    string `json:"RunID"`
	Commands []byte `json:"Commands"` // the answer to COMMAND
	MaxBulk  int64  `json:"MaxBulk"`
}

// ServerInfos returns those that are done, by master.
func (p *Proxy) ServerInfos() map[string]ServerInfo {
	all := map[string]ServerInfo{}
	for _, m := range p.masters {
		m.serverInfo.mu.Lock()
		if m.serverInfo.done {
			all[m.name] = ServerInfo{m.serverInfo.view.RunID, m.serverInfo.commands, m.maxBulk.Load()}
		}
		m.serverInfo.mu.Unlock()
	}
	return all
}

// InheritServerInfos takes over the introductions of a predecessor. It must be called before Run.
func (p *Proxy) InheritServerInfos(all map[string]ServerInfo) {
	for _, m := range p.masters {
		if info, ok := all[m.name]; ok {
			m.serverInfo.view, m.serverInfo.done, m.serverInfo.commands = &sentinel.View{RunID: info.RunID}, true, info.Commands
			m.maxBulk.Store(info.MaxBulk)
			m.commandTable.Store(command.ParseTable(info.Commands))
		}
	}
}

// errServerInfoTimeout is returned for a connection that waited in vain for another one's attempt.
var errServerInfoTimeout = errors.New("the node has not listed its commands yet")

// ensureServerInfo is called for each connection that is prepared. Connections wait for the attempt of
// the first; afterwards they get their full time limit again.
func (m *master) ensureServerInfo(req *dialRequest, h *handshake, timeout time.Duration) error {
	user := req.login.Username
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		done, attempt := m.serverInfo.begin(req.view, user)
		switch {
		case done:
			return nil
		case attempt == nil:
			denied, err := m.fetchServerInfo(h)
			m.serverInfo.finish(user, denied, err == nil)
			return err
		}
		select {
		case <-attempt:
		case <-timer.C:
			return errServerInfoTimeout
		case <-req.ctx.Done():
			return context.Cause(req.ctx)
		}
		if h.SetDeadline(time.Now().Add(timeout)); req.ctx.Err() != nil {
			return context.Cause(req.ctx)
		}
	}
}

// begin reports whether nothing is left to do for this user. If not, first is the attempt to
// wait for; nil if the caller is the first.
func (sl *serverInfoLoader) begin(v *sentinel.View, user string) (done bool, attempt chan struct{}) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if sl.view == nil || v.Seq > sl.view.Seq {
		sameRunID := sl.view != nil && sl.done && sl.view.RunID == v.RunID && v.RunID != ""
		sl.view, sl.done, sl.deniedUsers = v, sameRunID, map[string]bool{}
	}
	if v != sl.view || sl.done || sl.deniedUsers[user] {
		return true, nil
	}
	if sl.attempt != nil {
		return false, sl.attempt
	}
	sl.attempt = make(chan struct{})
	return false, nil
}

// hasResponded reports whether the node has answered under this View.
func (sl *serverInfoLoader) hasResponded(v *sentinel.View) bool {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	return sl.view == v && (sl.done || len(sl.deniedUsers) > 0)
}

// finish records the result of an attempt.
func (sl *serverInfoLoader) finish(user string, denied, answered bool) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	close(sl.attempt)
	sl.attempt = nil
	if denied {
		sl.deniedUsers[user] = true
	}
	sl.done = sl.done || answered && !denied
}

// fetchServerInfo runs the introduction, and reports whether the user lacks a right for some of it.
func (m *master) fetchServerInfo(h *handshake) (denied bool, err error) {
	scripts := m.scripts.loadStep()
	request := append(command.Encode("COMMAND"), command.Encode("CONFIG", "GET", "proto-max-bulk-len")...)
	if err := h.SendRaw(append(request, scripts.Cmd...)); err != nil {
		return false, err
	}
	commands, err := h.Next()
	if err != nil {
		return false, err
	}
	configReply, err := h.Next()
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
	if configReply[0] != '-' {
		_, value := resp.FirstTwo(configReply)
		m.maxBulk.Store(parseMaxBulkLen(value))
	}
	if commands[0] == '-' {
		return true, nil
	}
	m.commandTable.Store(command.ParseTable(commands))
	m.serverInfo.mu.Lock()
	m.serverInfo.commands = bytes.Clone(commands)
	m.serverInfo.mu.Unlock()
	return denied, nil
}

// parseMaxBulkLen returns the limit that a node gives; 0 if Redis would not accept such a limit.
func parseMaxBulkLen(value []byte) int64 {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil || n < 1<<20 {
		return 0
	}
	return min(n, 1<<50) // far above real values, and far below where sums overflow
}
