package proxy

import (
	"context"
	"errors"
	"os"
	"strconv"
	"syscall"
	"time"

	"holdfast/node"
	"holdfast/resp"
	"holdfast/sentinel"
)

// sideline is the connection on which a master is asked about its replicas (see confirm.go). The loop
// reads and writes it itself: with a goroutine for each question, a write cost up to twice the CPU.
type sideline struct {
	of     *confirming
	view   *sentinel.View
	u      *upstream          // nil: it is being prepared
	cancel context.CancelFunc // ends the preparation
	sent   time.Time          // when the last question was written
	worked bool               // it has brought an answer
}

var (
	errRestarted = errors.New("was restarted")
	errSideline  = errors.New("has closed the connection, or sent something else than the answer")
)

// pose sends the open question, or orders a connection for it. It carries no command of a client, so it
// does not pass submit: writes from before a fence are still confirmed.
func (l *answers) pose(c *confirming) {
	q := c.side
	if q == nil || !sameProcess(q.view, c.open.view) {
		l.hangUp(c)
		ctx, cancel := context.WithCancel(context.Background())
		c.side = &sideline{of: c, view: c.open.view, cancel: cancel}
		l.hold.enqueue(order{side: c.side, site: c.site, view: c.open.view, ctx: ctx, way: way{login: c.on.redis}})
		return
	}
	publish := "SPUBLISH"
	if !c.site.m.table.Load().MayHave("spublish") {
		publish = "PUBLISH"
	}
	text := resp.AppendRequest(l.spare.join(nil, nil), publish, replicaChannel, "")
	text = resp.AppendRequest(text, "ROLE")
	text = resp.AppendRequest(text, "WAIT", strconv.Itoa(c.open.replicas), oneWaitMs)
	_, full, errno := l.writeTo(q.u, text)
	l.spare.put(text)
	if q.sent = l.now; full || errno != 0 {
		l.sidelineFailed(c, errSideline)
	}
}

var oneWaitMs = strconv.FormatInt(oneWait.Milliseconds(), 10)

// identify is the handshake of a sideline. A process that was restarted may have lost what the one
// before had written; if holdfast's user may not ask for the run id, the View is believed.
func (h *handshake) identify(o *order) error {
	if err := h.LoginAsHoldfast(o.login); err != nil {
		return err
	}
	info := map[string]string{}
	reply, err := h.Ask("INFO", "server")
	if err == nil {
		_ = reply.Info(info) // without a run id nothing is proven to differ
	} else if !node.Refused(err) {
		return err
	}
	if otherProcess(o.view, &sentinel.View{Master: o.view.Master, RunID: info["run_id"]}) {
		return errRestarted
	}
	return nil
}

// receiveSideline takes over a prepared connection, and asks on it.
func (l *answers) receiveSideline(q *sideline, res prepared) {
	c := q.of
	if q != c.side { // another master serves by now
		if res.err == nil {
			closeFD(res.fd)
		}
		return
	}
	if res.err == nil {
		q.u = &upstream{side: q, site: c.site, fd: res.fd, tls: res.tls, view: q.view}
		_, res.err = l.adopt(res.fd, nil, q.u)
		l.adopted(q.u)
	}
	if res.err != nil {
		l.sidelineFailed(c, res.err)
		return
	}
	l.pose(c)
}

// readSideline handles an event of the connection.
func (l *answers) readSideline(q *sideline, ev uint32) {
	c, u := q.of, q.u
	n, full, errno := l.readFrom(u.fd, u.tls, l.buf)
	if errno == syscall.EAGAIN {
		return
	}
	u.in = append(u.in, l.buf[:n]...)
	if n == 0 || full || ev&evGone != 0 || len(u.in) > keepReply || !c.asking() {
		l.sidelineFailed(c, errSideline)
		return
	}
	switch said, done, err := readConfirmation(u.in); {
	case err != nil:
		l.sidelineFailed(c, err)
	case done:
		u.in, q.worked = u.in[:0], true
		l.heardReplicas(c, said, nil)
	}
}

// confirmation is the answer to a question.
type confirmation struct {
	got    int // replicas that have everything that the master had written when it was asked
	linked int // replicas that follow it
}

// readConfirmation reads the replies to PUBLISH, ROLE and WAIT. done is false if they are incomplete.
func readConfirmation(in []byte) (said confirmation, done bool, err error) {
	var replies [3]node.Reply
	for i := range replies {
		var reply resp.Reply
		n, done, err := reply.Scan(in)
		if err != nil || !done {
			return said, false, err
		}
		if replies[i], in = in[:n], in[n:]; replies[i].Err() != nil {
			return said, false, replies[i].Err()
		}
	}
	if len(in) > 0 {
		return said, false, errSideline
	}
	got, _ := resp.Int(replies[2])
	return confirmation{int(got), max(int(got), followers(replies[1]))}, true, nil // one may have connected in between
}

// followers returns how many replicas a master names in its reply to ROLE.
func followers(role node.Reply) int {
	all, err := role.List()
	if err != nil || len(all) < 3 {
		return 0
	}
	replicas, _ := all[2].List()
	return len(replicas)
}

// sidelineFailed ends the connection. If that has worked before, the open question is asked on a new
// one: the master may have closed it because it was idle.
func (l *answers) sidelineFailed(c *confirming, why error) {
	again := c.side.worked
	switch l.hangUp(c); {
	case !c.asking():
	case again:
		l.pose(c)
	default:
		l.heardReplicas(c, confirmation{}, why)
	}
}

// hangUp gives up the sideline, if there is one.
func (l *answers) hangUp(c *confirming) {
	if c.side == nil {
		return
	}
	if c.side.cancel(); c.side.u != nil {
		l.links.dropUpstream(c.side.u)
	}
	c.side = nil
}

// expire gives up questions and writes that have waited for too long. It runs with each beat.
func (l *answers) expire(site *site) {
	for _, c := range site.confirming {
		if c.asking() && c.side.u != nil && l.now.Sub(c.side.sent) > oneWait+l.p.timeout {
			l.sidelineFailed(c, os.ErrDeadlineExceeded)
		}
		l.giveHeld(c, func(*write) bool { return false })
	}
}
