package connect

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/config"
)

// scriptLogins are the logins with which the watcher may try SCRIPT EXISTS. holdfast may have no login
// of its own, or one without that permission, so clients offer theirs.
type scriptLogins struct {
	working atomic.Bool // the latest one was accepted, so no more are needed

	mu        sync.Mutex
	offered   []config.Login
	refused   []config.Login
	refusedAt time.Time // of the first in refused
}

const (
	maxScriptLogins = 16
	// loginRetryInterval is long, because each refusal appears in the node's ACL LOG.
	loginRetryInterval = 10 * time.Minute
)

// NeedsLogin reports whether OfferLogin is of any use.
func (sc *ScriptCache) NeedsLogin() bool { return sc.used.Load() && !sc.logins.working.Load() }

// OfferLogin offers the login of a client.
func (sc *ScriptCache) OfferLogin(login config.Login) {
	l := &sc.logins
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.offered)+len(l.refused) < maxScriptLogins && !slices.Contains(l.offered, login) && !slices.Contains(l.refused, login) {
		l.offered = append(l.offered, login)
	}
}

// candidates returns the logins to try. holdfast's own comes first, so that the clients' users get no entry
// in ACL LOG. If it is empty, it comes last.
func (l *scriptLogins) candidates(own config.Login) []config.Login {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.refusedAt) > loginRetryInterval {
		l.refused = nil
	}
	switch {
	case slices.Contains(l.refused, own):
		return slices.Clone(l.offered)
	case own.Password == "":
		return append(slices.Clone(l.offered), own)
	}
	return append([]config.Login{own}, l.offered...)
}

func (l *scriptLogins) refuse(login config.Login) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.refused) == 0 {
		l.refusedAt = time.Now()
	}
	l.refused = append(l.refused, login)
	l.offered = slices.DeleteFunc(l.offered, func(other config.Login) bool { return other == login })
	l.working.Store(false)
}
