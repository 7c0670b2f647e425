package connect

import (
	"context"
	"sync/atomic"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
	"holdfast/sentinel"
)

// A running node can gain commands and change its limits. holdfast may have no login of its own, so
// it cannot poll for that. It fetches them again when there is a sign of a change, with its own login
// or a client's. Until then it uses what it has.

// refreshState decides when to do that. infoLoader.mu guards all but outdated.
type refreshState struct {
	outdated  atomic.Bool
	running   bool
	startedAt time.Time
	unlisted  map[string]bool // commands that have caused a refresh; a renamed one is never listed
}

const (
	minRefreshInterval = time.Second
	maxUnlisted        = 1000
)

// MarkOutdated records that the command table or the argument size limit may have changed.
func (s *Server) MarkOutdated() { s.refresh.outdated.Store(true) }

// Outdated reports whether a refresh is due.
func (s *Server) Outdated() bool { return s.refresh.outdated.Load() }

// ShowsChange reports whether the success of cmd would be a sign of a change.
func (s *Server) ShowsChange(cmd []byte) bool {
	table := s.Table()
	if table == nil {
		return false
	}
	name := command.Lower(resp.Name(cmd))
	if table.MayHave(name) {
		return command.ChangesDescription(cmd)
	}
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	return !s.refresh.unlisted[name] && len(s.refresh.unlisted) < maxUnlisted
}

// ObserveSuccess marks the server as outdated if the node has accepted a command that shows a change.
func (s *Server) ObserveSuccess(cmd []byte) {
	if len(cmd) == 0 || LoadsFunctions(cmd) { // a large library is not retained
		s.Functions.forget()
	}
	if len(cmd) == 0 || !s.ShowsChange(cmd) {
		return
	}
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	if s.refresh.unlisted == nil || command.ChangesDescription(cmd) {
		s.refresh.unlisted = map[string]bool{}
	}
	s.refresh.unlisted[command.Lower(resp.Name(cmd))] = true
	s.MarkOutdated()
}

// BeginRefresh reports whether the caller must now call Refresh with this View and user.
func (s *Server) BeginRefresh(v *sentinel.View, user string) bool {
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	r := &s.refresh
	if r.running || s.loader.canLoadLocked(v, user) || s.loader.view != v || s.loader.deniedUsers[user] || time.Since(r.startedAt) < minRefreshInterval || !r.outdated.Swap(false) {
		return false
	}
	r.running, r.startedAt = true, time.Now()
	return true
}

// Refresh fetches the command table and the argument size limit on a new connection. After a failure
// the server is still outdated. Like Open, it blocks.
func Refresh(ctx context.Context, spec Spec) {
	h := handshake{Spec: spec}
	var denied bool // the user may not run COMMAND
	err := spec.asHoldfast(ctx, func(own *handshake) (err error) {
		denied, err = own.fetchDescription()
		denied = denied || own.limitDenied
		return err
	})
	if err != nil || denied {
		denied = false
		h.query = func() (err error) {
			denied, err = h.fetchDescription()
			return err
		}
		if err = h.open(ctx); err == nil {
			sys.Close(h.result.FD)
		}
	}
	s := spec.Server
	s.loader.mu.Lock()
	defer s.loader.mu.Unlock()
	s.refresh.running = false
	if denied && s.loader.view == spec.View {
		s.loader.deniedUsers[spec.Plan.Login.Username] = true
	}
	if err != nil || denied || h.result.LoginRequired {
		s.MarkOutdated()
	}
}
