package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
	"holdfast/resp"
	"holdfast/sentinel"
)

// upstream is a connection to a node, created under one View. It never changes nodes: once its View
// is superseded, nothing more is written, and it only delivers the replies in flight. If the next
// View verifies the same server process, the upstream continues under that View; see
// resumeIfSameMaster.
type upstream struct {
	role    upstreamRole
	session *session     // roleExclusive: its session; roleShared: the session whose reply is being handled
	shared  *sharedState // roleShared
	replica *replicaConn // roleReplica
	control *controlConn // roleControl

	backend     *backend
	fd          int
	tls         *tlsio.Conn // nil without TLS
	view        *sentinel.View
	id          uint64     // the connection's CLIENT ID on the node; 0 if unknown
	scanner     resp.Reply // finds the end of the current reply
	in          []byte     // the scanned start of a reply, buffered until the rest arrives
	replacement []byte     // sent to the client in place of the current reply
	replyWrites int        // how many writes the current reply acknowledges, if it must wait for replicas
	streamMode  streamMode // how the rest of the current reply is handled

	abandonedReplies int // the next replies are for commands that have expired; see keepSubscription

	state          upstreamState
	openedAt       instant       // when the loop got it
	closedAt       instant       // when the node closed it; see upstreamClosedByNode
	lastReadAt     instant       // when the node last sent anything
	lastProgressAt instant       // when the first command was written after an idle period or, except with roleExclusive, the last reply arrived
	writeErr       syscall.Errno // why it can no longer be written to

	writeBlocked   bool // the socket's send buffer is full
	throttled      bool // reading has stopped because the client is slow
	backlogged     bool // it was throttled, and has not been read to the end since
	catchingUp     bool // it was throttled, and the node has not paused since, so it may have more in its buffer
	readPending    bool // there may be unread bytes
	writeShutdown  bool // holdfast has closed its write side
	nodeClosed     bool // the node has closed its side
	staleMaster    bool // another node may have been promoted before the bytes being handled arrived
	tainted        bool // must not be reused by another session: its state may be unknown, its handshake was incomplete, or the node remembers that it used tracking
	hasHello       bool // its node supports HELLO
	wrongLabel     bool // a busy node may have refused the commands of setLabel
	helloPending   bool // a HELLO that switches it to its session's protocol is in flight
	roleVerified   bool // the role was verified, by the View's probe or on this connection
	fenced         bool // its master was fenced since it was last open
	flushScheduled bool // in loop.flushQueue
	watched        bool // in loop.watched

	// closedBeforeResume is set if the node closed it under an earlier View, but the loop had not
	// noticed yet. Such a close is part of the failover.
	closedBeforeResume bool

	unblock unblockState // whether CLIENT UNBLOCK was requested for it
	kill    killState    // whether the node was asked to close it, because it has postponed a command

	revokedLogin  *revokedLogin // set while it is leased to a session
	irreplaceable bool          // the node no longer accepts its login, so it cannot be replaced

	stateVersion uint32 // version of its session's state that the node has acknowledged; unused if shared

	key       poolKey // this field and the following ones are set on spares
	label     command.Label
	idleSince instant
}

// upstreamRole is what an upstream is used for. All roles share the code that opens, reads, writes and
// closes a connection. They differ in who gets a reply (handleReply), and in what a lost connection
// means (onUpstreamLost). A spare takes one of the first three roles, and returns from it.
type upstreamRole uint8

const (
	roleExclusive upstreamRole = iota // carries the commands of one session
	roleShared                        // carries the commands of many sessions
	roleAuthProbe                     // carries cmdAuthProbe
	roleSpare                         // unused
	roleReplica                       // carries batches of reads to a replica
	roleControl                       // carries holdfast's own requests; see controlConn
)

// upstreamState is how close an upstream is to being closed. It only advances, possibly skipping
// steps, except that a suspended upstream reopens if the next View verifies the same server
// process:
//
//	open <--> suspended --> draining --> rejected --> closedByNode --> dead
type upstreamState uint8

const (
	upstreamOpen         upstreamState = iota
	upstreamSuspended                  // its View is superseded; nothing is written unless the same process is verified again
	upstreamDraining                   // nothing more is written; sessions leave once their replies have arrived
	upstreamRejected                   // the node is not a master; sessions leave immediately
	upstreamClosedByNode               // the node closed it; whether that was aimed at this client is not known yet
	upstreamDead                       // any further data is discarded
)

// setState changes the state if the transition is allowed.
func (u *upstream) setState(state upstreamState) {
	if state > u.state || state == upstreamOpen && u.state == upstreamSuspended {
		u.state = state
	}
}

// streamMode is how a reply that is too large to buffer is handled.
type streamMode uint8

const (
	streamNone       streamMode = iota
	streamReply                 // forwarded as the reply to the current command
	streamPush                  // forwarded as a push or message
	streamSuppressed            // not forwarded, because the client has turned replies off
	streamDiscard               // discarded; the command is resent or gets a synthetic reply
)

// usable reports whether commands may be written.
func (u *upstream) usable() bool { return u.state == upstreamOpen }

// isReusable reports whether the connection is open and has no partial data in either direction.
func (u *upstream) isReusable() bool {
	return u.usable() && len(u.in) == 0 && u.streamMode == streamNone && !u.readPending && !u.writeBlocked
}

// isShared reports whether u, which may be nil, has roleShared.
func (u *upstream) isShared() bool { return u != nil && u.role == roleShared }

// isExclusive reports whether u, which may be nil, has roleExclusive.
func (u *upstream) isExclusive() bool { return u != nil && u.role == roleExclusive }

// ownsUpstream reports whether u is open in this loop.
func (l *loop) ownsUpstream(u *upstream) bool { return l.slots[u.fd].upstream == u }

// tcpUserTimeout is how long data sent to a node may remain unacknowledged by TCP.
const tcpUserTimeout = time.Minute

// addUpstream takes over a connection. It sets c.FD to -1, and closes it if there is an error.
func (l *loop) addUpstream(role upstreamRole, backend *backend, v *sentinel.View, c *connect.Conn) (*upstream, error) {
	u := &upstream{role: role, backend: backend, view: v, openedAt: l.now, fd: c.FD, id: c.ID, tls: c.TLS, roleVerified: c.RoleVerified, hasHello: c.HasHello, tainted: c.NodeBusy}
	c.FD = -1
	if _, err := l.registerFD(u.fd, nil, u); err != nil {
		l.closeAndUnregisterFD(u.fd)
		return nil, err
	}
	sys.SetUserTimeout(u.fd, tcpUserTimeout)
	backend.counters.add(statUpstreamsOpened, 1)
	l.proxy.upstreams.Add(1)
	return u, nil
}

// closeUpstream closes an upstream. After a normal close, the local port stays in TIME_WAIT for a
// minute, so 500 clients per second with exclusive upstreams would exhaust all ports. The
// connection is therefore reset if all commands are answered. It is also reset if data is
// unacknowledged; see sys.ResetOnClose.
func (l *loop) closeUpstream(u *upstream) {
	u.endLease()
	u.in, u.tls = l.buffers.put(u.in), nil
	if allAnswered := u.isExclusive() && u.session != nil && u.session.pending == nil && !u.session.listener.tunnel; allAnswered || sys.UnackedBytes(u.fd) > 0 {
		sys.ResetOnClose(u.fd)
	}
	l.closeAndUnregisterFD(u.fd)
	l.proxy.upstreams.Add(-1)
}
