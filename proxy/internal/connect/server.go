package connect

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// Server is what all loops know about the node that serves one master name. The zero value is ready
// to use, and it is safe for concurrent use.
type Server struct {
	Scripts   ScriptCache
	Functions FunctionList
	table     atomic.Pointer[command.Table]
	maxBulk   atomic.Int64
	loader    infoLoader
	refresh   refreshState
}

// Table returns the node's command table, or nil if none has been loaded.
func (s *Server) Table() *command.Table { return s.table.Load() }

// MaxBulk returns the node's proto-max-bulk-len in bytes, or 0 if it is unknown.
func (s *Server) MaxBulk() int64 { return s.maxBulk.Load() }

// infoLoader fetches the node's command table and argument size limit, and loads the cached
// scripts into it. This happens once per View, with holdfast's own login or else on the
// first connection whose user has the permissions, before any client command is sent. Without a command table, every command is treated
// as a write.
type infoLoader struct {
	mu          sync.Mutex // not locked while waiting for the node
	view        *sentinel.View
	done        bool            // loading succeeded for view
	deniedUsers map[string]bool // users that lack the permissions
	attempt     chan struct{}   // closed when the current attempt finishes; nil if there is none

	// These count the calls of assumeRestart: all, those before the last attempt, and those before the
	// last successful one.
	restarts, attempted, covered uint64

	commands []byte // the node's reply to COMMAND
	docs     []byte // its reply to the table's DocsRequest
}

// ServerInfo is the information that a node reported about itself. It is passed to the new process
// in a handover. Otherwise the first clients there would wait for it to be fetched again, each on
// its own connection.
type ServerInfo struct {
	RunID    string `json:"RunID"`
	Commands []byte `json:"Commands"` // the reply to COMMAND
	MaxBulk  int64  `json:"MaxBulk"`
	Docs     []byte `json:"Docs,omitempty"` // the reply to COMMAND DOCS for the blocking commands
}

// Info returns what is to be passed to a new process, or false if nothing has been loaded.
func (s *Server) Info() (ServerInfo, bool) {
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	if s.loader.done {
		return ServerInfo{s.loader.view.RunID, s.loader.commands, s.MaxBulk(), s.loader.docs}, true
	}
	// Without a run ID, the new process uses the table only until its first handshake.
	return ServerInfo{"", s.loader.commands, s.MaxBulk(), s.loader.docs}, len(s.loader.commands) > 0
}

// Inherit takes over the Info of the old process. It must be called before any other use of s.
func (s *Server) Inherit(info ServerInfo) {
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	s.loader.view, s.loader.done, s.loader.commands = &sentinel.View{RunID: info.RunID}, true, info.Commands
	s.maxBulk.Store(info.MaxBulk)
	s.loader.docs = info.Docs
	s.table.Store(command.ParseTable(info.Commands).WithDocs(info.Docs))
	s.MarkOutdated() // a reload is how an operator makes holdfast notice a change
}

// InheritTable takes over the Commands and Docs of the old process's Info, unless s has a table.
func (s *Server) InheritTable(commands, docs []byte) {
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	if len(commands) > 0 && len(s.loader.commands) == 0 {
		s.loader.commands, s.loader.docs = commands, docs
		s.table.Store(command.ParseTable(commands).WithDocs(docs))
	}
}

// errServerInfoTimeout reports that a connection timed out waiting for another one to load the
// server info.
var errServerInfoTimeout = errors.New("timed out waiting for the node's reply to COMMAND")

// errServerInfoBusy reports that the node is running a script, so a later handshake must try again.
var errServerInfoBusy = errors.New("the node is busy")

// ensureServerInfo is called during each handshake with a master. The first connection loads the
// server info. The others wait for it, and then restart their timeout.
func (h *handshake) ensureServerInfo(ctx context.Context) error {
	user, timeout := h.Plan.Login.Username, h.Timeout+handshakeTimeout
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		done, attempt := h.Server.loader.begin(h.View, user)
		switch {
		case done:
			return nil
		case attempt == nil:
			denied, err := h.fetchServerInfoWithAnyLogin(ctx)
			h.Server.loader.finish(user, denied, err == nil)
			if h.result.NodeBusy = err == errServerInfoBusy; h.result.NodeBusy {
				return nil // the client may want to send SCRIPT KILL
			}
			return err
		}
		select {
		case <-attempt:
		case <-timer.C:
			return errServerInfoTimeout
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		h.SetDeadline(time.Now().Add(timeout))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
}

// begin reports whether there is nothing left to load for this user. Otherwise it returns the
// attempt to wait for, or nil if the caller must load the server info and call finish.
func (sl *infoLoader) begin(v *sentinel.View, user string) (done bool, attempt chan struct{}) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	if !sl.canLoadLocked(v, user) {
		return true, nil
	}
	if sl.attempt != nil {
		return false, sl.attempt
	}
	sl.attempt, sl.attempted = make(chan struct{}), sl.restarts
	return false, nil
}

// CanLoad reports whether a handshake as this user would load the server info, or wait for it.
func (s *Server) CanLoad(v *sentinel.View, user string) bool {
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	return s.loader.canLoadLocked(v, user)
}

func (sl *infoLoader) canLoadLocked(v *sentinel.View, user string) bool {
	if sl.view == nil || v.Seq > sl.view.Seq {
		sameRunID := sl.view != nil && sl.done && sl.view.RunID == v.RunID && v.RunID != ""
		sl.view, sl.done, sl.deniedUsers = v, sameRunID, map[string]bool{}
	}
	return v == sl.view && (!sl.done || sl.covered != sl.restarts) && !sl.deniedUsers[user]
}

// assumeRestart makes the next handshake load everything again, because the node may have restarted
// without a new View.
func (sl *infoLoader) assumeRestart() {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	sl.restarts++
}

// hasResponded reports whether the node has replied under this View.
func (sl *infoLoader) hasResponded(v *sentinel.View) bool {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	return sl.view == v && (sl.done || len(sl.deniedUsers) > 0)
}

// finish records the result of an attempt.
func (sl *infoLoader) finish(user string, denied, replied bool) {
	sl.mu.Lock()
	defer sl.mu.Unlock()
	close(sl.attempt)
	sl.attempt = nil
	if denied {
		sl.deniedUsers[user] = true
	}
	if replied && !denied {
		sl.done, sl.covered = true, sl.attempted
	}
}

// fetchServerInfoWithAnyLogin is fetchServerInfo with holdfast's own login or, if that fails, on h.
func (h *handshake) fetchServerInfoWithAnyLogin(ctx context.Context) (denied bool, err error) {
	if !h.hasOtherLogin() {
		return h.fetchServerInfo(ctx)
	}
	err = h.asHoldfast(ctx, func(own *handshake) (err error) {
		denied, err = own.fetchServerInfo(ctx)
		denied = denied || own.limitDenied
		return err
	})
	h.SetDeadline(time.Now().Add(h.Timeout + handshakeTimeout))
	switch {
	case ctx.Err() != nil: // its cancellation may have set the deadline first
		return false, context.Cause(ctx)
	case err == nil && !denied, err == errServerInfoBusy, errors.Is(err, ErrTransient):
		return false, err
	}
	return h.fetchServerInfo(ctx)
}

// fetchServerInfo queries the node and loads the scripts. denied reports whether the user lacks
// permission for COMMAND or for loading scripts.
func (h *handshake) fetchServerInfo(ctx context.Context) (denied bool, err error) {
	tableDenied, err := h.fetchDescription()
	if err != nil {
		return false, err
	}
	denied, err = h.loadScripts(ctx)
	return err == nil && (denied || tableDenied), err
}

// fetchDescription fetches the command table and the argument size limit. denied reports whether the
// user lacks permission for COMMAND.
func (h *handshake) fetchDescription() (denied bool, err error) {
	if err := h.SendRaw(append(command.Encode("COMMAND"), command.Encode("CONFIG", "GET", "proto-max-bulk-len")...)); err != nil {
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
	var table *command.Table
	var docs []byte
	if !isError(commands) {
		table = command.ParseTable(commands)
		if docs, err = h.fetchDocs(table); err != nil {
			return false, err
		}
	}
	if isBusy(commands) || isBusy(configReply) || isBusy(docs) {
		return false, errServerInfoBusy
	}
	h.limitDenied = bytes.HasPrefix(configReply, []byte("-NOPERM"))
	s := h.Server
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	if s.loader.done && s.loader.view != h.View { // a later master has described itself in the meantime
		return false, nil
	}
	if !isError(configReply) {
		_, value := resp.FirstTwo(configReply)
		s.maxBulk.Store(parseMaxBulkLen(value))
	}
	if table == nil {
		return true, nil
	}
	s.table.Store(table.WithDocs(docs))
	s.loader.commands, s.loader.docs = bytes.Clone(commands), bytes.Clone(docs)
	return false, nil
}

// fetchDocs returns the node's description of its blocking commands, which may be an error or nil.
func (h *handshake) fetchDocs(table *command.Table) ([]byte, error) {
	request := table.DocsRequest()
	if request == nil {
		return nil, nil
	}
	if err := h.SendRaw(request); err != nil {
		return nil, err
	}
	return h.Next()
}

func isBusy(reply []byte) bool { return bytes.HasPrefix(reply, []byte("-BUSY ")) }

// parseMaxBulkLen parses the value of proto-max-bulk-len. It returns 0 for a value that Redis would
// not accept.
func parseMaxBulkLen(value []byte) int64 {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil || n < 1<<20 {
		return 0
	}
	return min(n, 1<<50) // far above real values, and low enough that sums cannot overflow
}
