package connect

import (
	"context"
	"sync/atomic"
	"time"

	"holdfast/internal/borrowed"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// keptConn is a connection of a RestartCheck. Its goroutine ends when it is closed or fails.
type keptConn struct {
	addr      string
	startedAt time.Time
	connected atomic.Bool
	requested chan struct{}
	cancel    context.CancelFunc
	done      <-chan struct{}

	infoRequests chan infoRequest

	// Only its goroutine uses these fields.
	conn     *node.Conn
	loggedIn bool
	runID    string
}

func (k *keptConn) wake() {
	select {
	case k.requested <- struct{}{}:
	default:
	}
}

func (k *keptConn) close() {
	if k != nil {
		k.cancel()
	}
}

// isStuck reports whether the dial has taken longer than limit, as one does that began in a partition.
func (k *keptConn) isStuck(limit time.Duration) bool {
	return !k.connected.Load() && time.Since(k.startedAt) >= limit
}

// openLocked starts to open a connection. The kept one stays until then, since the node may only be slow.
func (rc *RestartCheck) openLocked() {
	rc.next.close()
	ctx, cancel := context.WithCancel(context.Background())
	k := &keptConn{addr: rc.addr, startedAt: time.Now(), requested: make(chan struct{}, 1), cancel: cancel,
		done: ctx.Done(), infoRequests: make(chan infoRequest)}
	rc.next = k
	rc.running.Go(func() {
		defer cancel()
		request := rc.lastRequest()
		err := rc.serve(ctx, k)
		if node.IsConnClosed(err) && rc.isNext(k) { // a Sentinel's CLIENT KILL may have hit it
			err = rc.serve(ctx, k)
		}
		rc.yieldToKept(ctx, k)
		rc.remove(k, request, err)
	})
}

func (rc *RestartCheck) lastRequest() uint64 {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.requests
}

func (rc *RestartCheck) isNext(k *keptConn) bool {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	return rc.next == k
}

// serve connects, and answers requests until there is an error.
func (rc *RestartCheck) serve(ctx context.Context, k *keptConn) error {
	k.connected.Store(false)
	dialCtx, cancel := context.WithTimeout(ctx, rc.timeout)
	c, err := rc.nodes.Dial(dialCtx, "tcp", k.addr)
	if cancel(); err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	k.connected.Store(true)
	c.SetDeadline(time.Now().Add(rc.timeout + handshakeTimeout))
	if k.conn, err = rc.nodes.NewConn(ctx, c, k.addr); err != nil {
		return err
	}
	if err := rc.logIn(k); err != nil {
		return err
	}
	for {
		request := rc.lastRequest()
		if err := rc.ask(k); err != nil {
			return err
		}
		if k.runID == "" {
			rc.yieldToKept(ctx, k)
		}
		rc.record(k, request)
		c.SetDeadline(time.Time{}) // a slow script must not cost the connection
		for rc.lastRequest() == request {
			select {
			case <-k.requested:
			case req := <-k.infoRequests:
				if err := k.answer(req); err != nil {
					return err
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// logIn accepts a refusal, because even -NOAUTH shows that a process is still running. A full node
// closes the connection after its refusal.
func (rc *RestartCheck) logIn(k *keptConn) error {
	err := k.conn.LoginAsHoldfast(rc.login)
	if node.Refused(err) && node.LoginRefused(err) {
		_, err = rc.lent.LogIn(k.conn, k.addr, "server")
	}
	if k.loggedIn = err == nil; err == borrowed.ErrNoAccess || node.Refused(err) && !isErrorReply(err, "ERR max number of clients") {
		return nil
	}
	return err
}

// ask gets a reply from the node. It asks for a missing run id only if the probes have got one, so
// that it does not fill the ACL log.
func (rc *RestartCheck) ask(k *keptConn) (err error) {
	v := rc.tracker.View()
	wantsRunID := k.runID == "" && v.RunID != "" && (v.Proven || rc.lent.HasLogin(k.addr))
	if wantsRunID && !k.loggedIn {
		if err := rc.logIn(k); err != nil {
			return err
		}
	}
	switch {
	case wantsRunID:
		var info nodeinfo.Info
		info, err = nodeinfo.Query(k.conn, "server")
		k.runID = info.RunID
	case k.conn.Greeting != nil:
		_, err = k.conn.Do("HELLO", "2") // unlike PING, it needs no permission
	default:
		_, err = k.conn.Do("PING")
	}
	if node.Refused(err) {
		return nil
	}
	return err
}

// yieldToKept delays a new connection that has no run id. A node that turns from silent to busy
// replies on both, in any order.
func (rc *RestartCheck) yieldToKept(ctx context.Context, k *keptConn) {
	rc.mu.Lock()
	competes := rc.next == k && rc.kept != nil
	rc.mu.Unlock()
	if competes {
		select {
		case <-time.After(minPatience):
		case <-ctx.Done():
		}
	}
}

// record answers the requests up to a number with a reply on k, which becomes the only connection.
func (rc *RestartCheck) record(k *keptConn, request uint64) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	switch k {
	case rc.kept:
		rc.next.close()
	case rc.next:
		if rc.kept.close(); k.runID == "" {
			rc.server.loader.assumeRestart()
		}
	default:
		return
	}
	rc.kept, rc.next, rc.last = k, nil, finding{request: request, runID: k.runID}
	if v := rc.tracker.View(); k.runID != "" && v.RunID != "" && k.runID != v.RunID {
		k.close() // on a full node, the probe needs its slot
	}
	rc.notifyLocked()
}

// remove forgets a connection that has ended. If it never worked, err answers the requests up to a number.
func (rc *RestartCheck) remove(k *keptConn, request uint64, err error) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	switch k {
	case rc.kept:
		rc.kept = nil
	case rc.next:
		// A node that is full, or refuses holdfast's certificate, may still have accepted a client.
		if k.connected.Load() && !node.IsUnreachable(err) {
			err = nil
			rc.server.loader.assumeRestart()
		}
		rc.next, rc.last = nil, finding{request: request, err: err}
	}
	rc.notifyLocked()
}
