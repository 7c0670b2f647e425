// Package borrowed lets the probes read a node's INFO while the node refuses them. The data path lends
// what it has: a connection that is already open, and the logins of its clients.
package borrowed

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

const (
	maxLogins = 16
	// retryInterval limits the entries that refusals add to a node's ACL LOG.
	retryInterval = 10 * time.Second
)

// ErrNoAccess reports that nothing that was lent can read the node's INFO.
var ErrNoAccess = errors.New("no open connection and no client's login can run INFO")

// InfoFunc reads sections of the INFO of the node at addr.
type InfoFunc func(ctx context.Context, addr string, sections ...string) (nodeinfo.Info, error)

// Access is what has been lent for the nodes of one master. The zero value is empty. It is safe for
// concurrent use.
type Access struct {
	mu        sync.Mutex
	conn      InfoFunc
	logins    []config.Login // the newest first, or the last that worked
	refusedAt map[attempt]time.Time
}

// attempt includes the address because each node has its own users.
type attempt struct {
	addr  string
	login config.Login
}

// LendConn lends an open connection.
func (a *Access) LendConn(conn InfoFunc) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.conn = conn
}

// InfoOnConn reads INFO on the lent connection.
func (a *Access) InfoOnConn(ctx context.Context, addr string, sections ...string) (nodeinfo.Info, error) {
	a.mu.Lock()
	conn := a.conn
	a.mu.Unlock()
	if conn == nil {
		return nodeinfo.Info{}, ErrNoAccess
	}
	return conn(ctx, addr, sections...)
}

// LendLogin lends a login that a node has accepted, and reports whether it is new.
func (a *Access) LendLogin(user string, password config.Secret) bool {
	login := config.Login{Username: user, Password: password}
	a.mu.Lock()
	defer a.mu.Unlock()
	if slices.Contains(a.logins, login) {
		return false
	}
	a.putFirstLocked(login)
	return true
}

func (a *Access) putFirstLocked(login config.Login) {
	others := slices.DeleteFunc(a.logins, func(l config.Login) bool { return l == login })
	a.logins = slices.Insert(others[:min(len(others), maxLogins-1)], 0, login)
}

// HasLogin reports whether LogIn has a login to try.
func (a *Access) HasLogin(addr string) bool { return len(a.untried(addr)) > 0 }

func (a *Access) untried(addr string) []config.Login {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.refusedAt, func(_ attempt, at time.Time) bool { return time.Since(at) >= retryInterval })
	return slices.DeleteFunc(slices.Clone(a.logins), func(l config.Login) bool { return !a.refusedAt[attempt{addr, l}].IsZero() })
}

// LogIn logs c in with the first lent login that may run INFO, and reads the sections.
func (a *Access) LogIn(c *node.Conn, addr string, sections ...string) (info nodeinfo.Info, err error) {
	for _, login := range a.untried(addr) {
		if err = c.LoginAs(login.Username, login.Password, false, "SETNAME", "holdfast-own"); err == nil {
			info, err = nodeinfo.Query(c, sections...)
		}
		if err != nil && (!node.Refused(err) || strings.HasPrefix(err.Error(), "BUSY") || strings.HasPrefix(err.Error(), "ERR max number of clients")) {
			return info, err // this says nothing about the login
		}
		if a.record(attempt{addr, login}, err == nil); err == nil {
			return info, nil
		}
	}
	return nodeinfo.Info{}, ErrNoAccess
}

func (a *Access) record(tried attempt, worked bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if worked {
		a.putFirstLocked(tried.login)
		return
	}
	if a.refusedAt == nil {
		a.refusedAt = map[attempt]time.Time{}
	}
	a.refusedAt[tried] = time.Now()
}
