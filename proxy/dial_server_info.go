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

// serverInfoLoader fetches the node's command table and argument size limit, and loads the cached
// scripts into it. This happens once per View, on the first connection whose user has the
// permissions, before any client command is sent. Without a command table, every command is treated
// as a write.
type serverInfoLoader struct {
	mu          sync.Mutex // not locked while waiting for the node
	view        *sentinel.View
	done        bool            // loading succeeded for view
	deniedUsers map[string]bool // users that lack the permissions
	attempt     chan struct{}   // closed when the current attempt finishes; nil if there is none

	commands []byte // the node's reply to COMMAND
}

// ServerInfo is the information that a node reported about itself. It is passed to the new process
// in a handover. Otherwise the first clients there would wait for it to be fetched again, each on
// its own connection.
type ServerInfo struct {
	RunID    string `json:"RunID"`
	Commands []byte `json:"Commands"` // the reply to COMMAND
	MaxBulk  int64  `json:"MaxBulk"`
}

// ServerInfos returns the ServerInfo of each master for which it has been loaded, by master name.
func (p *Proxy) ServerInfos() map[string]ServerInfo {
	all := map[string]ServerInfo{}
	for _, m := range p.masters {
		m.serverInfo.mu.Lock()
		if m.serverInfo.done {
			all[m.name] = ServerInfo{m.serverInfo.view.RunID, m.serverInfo.commands, m.maxBulk.Load()}
		} else if len(m.serverInfo.commands) > 0 {
			// Without a run ID, the new process uses the table only until its first handshake.
			all[m.name] = ServerInfo{"", m.serverInfo.commands, m.maxBulk.Load()}
		}
		m.serverInfo.mu.Unlock()
	}
	return all
}

// InheritServerInfos takes over the ServerInfos of the old process. It must be called before Run.
func (p *Proxy) InheritServerInfos(all map[string]ServerInfo) {
	for _, m := range p.masters {
		if info, ok := all[m.name]; ok {
			m.serverInfo.view, m.serverInfo.done, m.serverInfo.commands = &sentinel.View{RunID: info.RunID}, true, info.Commands
			m.maxBulk.Store(info.MaxBulk)
			m.commandTable.Store(command.ParseTable(info.Commands))
		}
	}
}

// errServerInfoTimeout reports that a connection timed out waiting for another one to load the
// server info.
var errServerInfoTimeout = errors.New("timed out waiting for the node's reply to COMMAND")

// errServerInfoBusy reports that the node is running a script, so a later handshake must try again.
var errServerInfoBusy = errors.New("the node is busy")

// ensureServerInfo is called during each handshake with a master. The first connection loads the
// server info. The others wait for it, and then restart their timeout.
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
			if err == errServerInfoBusy {
				return nil // the client may want to send SCRIPT KILL
			}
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

// replaceIfServerInfoMissing is called after a client's login, and after BUSY or NOSCRIPT. No
// handshake so far may have been able to load the server info, because all clients log in
// themselves or the node was busy. The client then moves to a new upstream, whose handshake has its
// login and tries again.
func (u *upstream) replaceIfServerInfoMissing() {
	if s := u.session; !s.auth.needsRoleCheck && s.state.Plain() && !s.pin.unknownState && u.backend.master.serverInfo.canLoad(u.view, sessionKey(s).user) {
		u.setState(upstreamDraining)
	}
}

// begin reports whether there is nothing left to load for this user. Otherwise it returns the
// attempt to wait for, or nil if the caller must load the server info and call finish.
func (sl *serverInfoLoader) begin(v *sentinel.View, user string) (done bool, attempt chan struct{}) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if !sl.canLoadLocked(v, user) {
		return true, nil
	}
	if sl.attempt != nil {
		return false, sl.attempt
	}
	sl.attempt = make(chan struct{})
	return false, nil
}

// canLoad reports whether a handshake as this user would load the server info, or wait for it.
func (sl *serverInfoLoader) canLoad(v *sentinel.View, user string) bool {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	return sl.canLoadLocked(v, user)
}

func (sl *serverInfoLoader) canLoadLocked(v *sentinel.View, user string) bool {
	if sl.view == nil || v.Seq > sl.view.Seq {
		sameRunID := sl.view != nil && sl.done && sl.view.RunID == v.RunID && v.RunID != ""
		sl.view, sl.done, sl.deniedUsers = v, sameRunID, map[string]bool{}
	}
	return v == sl.view && !sl.done && !sl.deniedUsers[user]
}

// hasResponded reports whether the node has replied under this View.
func (sl *serverInfoLoader) hasResponded(v *sentinel.View) bool {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	return sl.view == v && (sl.done || len(sl.deniedUsers) > 0)
}

// finish records the result of an attempt.
func (sl *serverInfoLoader) finish(user string, denied, replied bool) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	close(sl.attempt)
	sl.attempt = nil
	if denied {
		sl.deniedUsers[user] = true
	}
	sl.done = sl.done || replied && !denied
}

// fetchServerInfo queries the node and loads the scripts. denied reports whether the user lacks
// permission for COMMAND or for loading scripts.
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
	busy := bytes.HasPrefix(commands, []byte("-BUSY ")) || bytes.HasPrefix(configReply, []byte("-BUSY "))
	for range scripts.Replies {
		reply, err := h.Next()
		if err != nil {
			return false, err
		}
		denied = denied || bytes.HasPrefix(reply, []byte("-NOPERM"))
		busy = busy || bytes.HasPrefix(reply, []byte("-BUSY "))
	}
	if busy {
		return false, errServerInfoBusy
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

// parseMaxBulkLen parses the value of proto-max-bulk-len. It returns 0 for a value that Redis would
// not accept.
func parseMaxBulkLen(value []byte) int64 {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil || n < 1<<20 {
		return 0
	}
	return min(n, 1<<50) // far above real values, and low enough that sums cannot overflow
}
