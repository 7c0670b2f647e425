package connect

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/internal/borrowed"
	"holdfast/node"
	"holdfast/sentinel"
)

// RestartCheck finds out which process a new connection to the master has reached, since a master can
// restart between two probes. That connection cannot ask: it may be a tunnel, its user may lack +info,
// and a busy node refuses INFO.
//
// So one connection of holdfast stays open, and reads the run id once. If it gets any reply to a command
// that was sent after the new connection was established, both lead to the same process. Concurrent
// checks share that command.
type RestartCheck struct {
	nodes   node.Servers
	login   config.Login
	timeout time.Duration
	tracker Tracker
	server  *Server
	lent    *borrowed.Access
	running sync.WaitGroup

	mu       sync.Mutex
	stopped  bool
	addr     string        // of the master; the fields below apply to it
	served   string        // the last run id that a View had
	kept     *keptConn     // nil if none is open
	next     *keptConn     // is being opened to replace it; may be nil
	requests uint64        // the number of the last request
	last     finding       // the latest
	changed  chan struct{} // closed when last changes, or a connection ends
}

// finding is the answer to all requests up to a number.
type finding struct {
	request uint64
	runID   string // "" if the node does not tell
	err     error  // the node could not be reached
}

const (
	// keepAliveInterval is below the lowest idle timeout that Redis can have.
	keepAliveInterval = 900 * time.Millisecond
	// minPatience is how much longer than usual a reply may take before another connection is tried.
	// A firewall may have dropped the kept one.
	minPatience = 30 * time.Millisecond
)

var errNotMaster = errors.New("the node is no longer the master")

// NewRestartCheck returns a RestartCheck that uses holdfast's own login or, if that is refused, one in
// lent. It lends its connection in turn. Its Run must be called.
func NewRestartCheck(nodes node.Servers, login config.Login, timeout time.Duration, tracker Tracker, server *Server, lent *borrowed.Access) *RestartCheck {
	rc := &RestartCheck{nodes: nodes, login: login, timeout: timeout, tracker: tracker, server: server, lent: lent, changed: make(chan struct{})}
	lent.LendConn(rc.info)
	return rc
}

// Run keeps the connection open until ctx is done. When a client needs it, the master may be busy or full.
func (rc *RestartCheck) Run(ctx context.Context) {
	ticker := time.NewTicker(keepAliveInterval)
	defer ticker.Stop()
	for ctx.Err() == nil {
		v := rc.tracker.View()
		rc.request()
		select {
		case <-ticker.C:
		case <-v.Superseded():
		case <-ctx.Done():
		}
	}
	rc.mu.Lock()
	rc.stopped = true
	rc.resetLocked("")
	rc.mu.Unlock()
	rc.running.Wait()
}

// request starts a check of the current master, and returns its number.
func (rc *RestartCheck) request() uint64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.stopped {
		return 0
	}
	v := rc.tracker.View()
	if v.Master != rc.addr {
		rc.resetLocked(v.Master)
	}
	if v.RunID != "" {
		rc.served = v.RunID
	}
	rc.requests++
	if rc.kept != nil {
		rc.kept.wake()
	} else if rc.next == nil && v.Serving() {
		rc.openLocked()
	}
	return rc.requests
}

func (rc *RestartCheck) resetLocked(addr string) {
	rc.kept.close()
	rc.next.close()
	rc.addr, rc.served, rc.kept, rc.next, rc.last = addr, "", nil, nil, finding{}
	rc.notifyLocked()
}

func (rc *RestartCheck) notifyLocked() {
	close(rc.changed)
	rc.changed = make(chan struct{})
}

// await waits for the answer to a request, and reports whether it shows the process of v. It returns
// false and no error if the node does not tell. roundTrip is how long the caller's dial took.
func (rc *RestartCheck) await(ctx context.Context, v *sentinel.View, request uint64, roundTrip time.Duration) (same bool, err error) {
	patience := minPatience + 2*min(roundTrip, minPatience) // a dial may include retransmissions
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for overdue := false; ; {
		rc.mu.Lock()
		addr, served, last, changed := rc.addr, rc.served, rc.last, rc.changed
		if addr == v.Master && last.request < request && (overdue || rc.kept == nil) &&
			(rc.next == nil || rc.next.isStuck(patience+2*roundTrip)) {
			rc.openLocked()
		}
		rc.mu.Unlock()
		switch {
		case addr != v.Master:
			return false, errNotMaster
		case last.request < request:
		case last.runID == "":
			return false, last.err
		case last.runID == v.RunID, v.RunID == "" && last.runID == served: // a View that begins during a script has no run id
			return true, nil
		default:
			return false, errRestarted
		}
		select {
		case <-changed:
		case <-timer.C:
			overdue = true
		case <-ctx.Done():
			return false, fmt.Errorf("check whether the master has restarted: %w", ctx.Err())
		}
	}
}

// beginRestartCheck is called once the connection is established, so that the check takes place
// during its login.
func (h *handshake) beginRestartCheck() {
	if h.Restarts != nil && h.Purpose != ReplicaReads {
		h.restartRequest = h.Restarts.request()
	}
}

// checkRestart returns an error if the connection must not be used, because it may not have reached
// the process of the View.
func (h *handshake) checkRestart(ctx context.Context) error {
	if h.restartRequest == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.Timeout+handshakeTimeout)
	defer cancel()
	if same, err := h.Restarts.await(ctx, h.View, h.restartRequest, h.dialTime); same || err != nil {
		return err
	}
	switch err := h.View.Verify(ctx, h.Timeout+handshakeTimeout); {
	case err == nil:
		return nil
	case isErrorReply(err, "BUSY") && h.Purpose != Tunnel:
		return &BusyError{"-" + err.Error()}
	default:
		return fmt.Errorf("%v (%w)", err, ErrTransient)
	}
}
