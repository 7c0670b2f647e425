// Package connect opens connections to nodes for the event loops. [Open] dials, logs in, checks the
// node's role and run id, and replays a client's state. It blocks, so each call needs its own goroutine. The
// first connection under a View also fills in the [Server] that all loops share, and loads the
// cached scripts into the node.
package connect

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
	"holdfast/sentinel"
)

// Purpose is what a connection is for.
type Purpose uint8

// The purposes of a connection.
const (
	Shared       Purpose = iota // the commands of any client
	Exclusive                   // the commands of one client, which may receive messages during the replay
	Tunnel                      // the bytes of one client; there is no handshake
	ReplicaReads                // reads that are sent to a replica instead of the master
	Control                     // holdfast's own requests
)

// Spec describes a connection to open.
type Spec struct {
	Purpose  Purpose
	Nodes    node.Servers
	Timeout  time.Duration  // limits the dial
	View     *sentinel.View // its Master is the address to dial
	Role     config.Role    // the role that the node must have, except for ReplicaReads
	Tracker  Tracker
	Server   *Server
	Restarts *RestartCheck // nil unless Role is master
	RESP3    bool
	Plan     Plan
	Fallback Plan // tried if the node refuses Plan; has no steps if there is no fallback

	OwnLogin config.Login // holdfast's, which may be empty; see asHoldfast
}

// Tracker provides the current View of the master, and decides whether a replica may be read from.
type Tracker interface {
	View() *sentinel.View
	CheckReplica(ctx context.Context, addr string, info map[string]string) error
}

// Plan describes how to restore a client's state on a new connection.
type Plan struct {
	Login          config.Login // empty for no login
	IsClientLogin  bool         // Login contains the client's credentials, not holdfast's
	AllowCertLogin bool         // the client may use the permissions that the node grants to holdfast's TLS certificate
	Steps          []command.Step
}

// Conn is a connection that is ready for a loop.
type Conn struct {
	FD            int         // the caller must close it; -1 after an error
	ID            uint64      // the node's id for the connection; 0 if unknown
	TLS           *tlsio.Conn // nil without TLS
	RoleVerified  bool
	HasHello      bool   // the node supports HELLO
	LoginRequired bool   // the node requires a login, and the connection has none
	NodeBusy      bool   // a script kept the node from loading the server info, so a later client needs a new connection
	Messages      []byte // messages for the client that arrived during or after the replay
}

// ReplayError reports that the node refused a client's login or state. It affects only that client.
type ReplayError struct {
	Step  string // "login", or the What of a command.Step
	Reply string
}

func (e *ReplayError) Error() string { return e.Step + " refused: " + e.Reply }

// OwnLoginError reports that the node refused a login of holdfast. It affects only the clients that
// depend on that login.
type OwnLoginError struct{ error }

func (e OwnLoginError) Unwrap() error { return e.error }

// BusyError is the BUSY reply of a node that is running a script and refuses other commands.
type BusyError struct{ Reply string }

func (e *BusyError) Error() string { return "the node is busy running a script: " + e.Reply }

var (
	// ErrTransient marks a temporary refusal.
	ErrTransient = errors.New("temporary error")
	// ErrRequeueLater marks a temporary refusal of a command in the client's open transaction. The
	// refusal would abort the transaction, so it is replayed again later.
	ErrRequeueLater = errors.New("the transaction will be queued again")
	// ErrNodeFull reports that a node refused a connection because of maxclients.
	ErrNodeFull = errors.New("the node has reached its maxclients limit")

	errNodeProbablyFull = fmt.Errorf("the node closes new connections before the TLS handshake, but keeps existing ones open; probably %w", ErrNodeFull)
	errNoOwnLogin       = errors.New("holdfast has no other login")
	errRestarted        = fmt.Errorf("the master was restarted (%w)", ErrTransient)
)

// Open opens a connection and does everything that must succeed before it may carry a client's
// command. It is bounded by ctx and by the dial and handshake timeouts.
func Open(ctx context.Context, spec Spec) (Conn, error) {
	h := handshake{Spec: spec}
	err := h.open(ctx)
	var replayErr *ReplayError
	if spec.Fallback.Steps != nil && (errors.As(err, &replayErr) || errors.As(err, new(OwnLoginError))) {
		spec.Plan = spec.Fallback
		h = handshake{Spec: spec}
		err = h.open(ctx)
	}
	if spec.Nodes.OnUnreachable != nil && ctx.Err() == nil && (node.IsConnClosed(err) || node.IsUnreachable(err)) {
		spec.Nodes.OnUnreachable(spec.View.Master) // its host name may now resolve to a different address
	}
	if err != nil {
		return Conn{FD: -1}, err
	}
	return h.result, nil
}

// handshakeTimeout is the time allowed for a handshake in addition to Spec.Timeout. Replaying
// thousands of subscriptions takes longer than a PING.
const handshakeTimeout = 2 * time.Second

// handshake is one attempt to open a connection.
type handshake struct {
	Spec
	*node.Conn                   // nil until run has set it up
	certificate *tls.Certificate // holdfast's client certificate, or nil
	result      Conn

	dialTime       time.Duration
	restartRequest uint64 // see RestartCheck.request; 0 if there is none

	limitDenied bool // the user may not read proto-max-bulk-len

	query func() error // if set, it replaces everything after the login
}

// open dials the node, runs the handshake and duplicates the descriptor.
func (h *handshake) open(ctx context.Context) error {
	start := time.Now()
	c, err := h.dial(ctx)
	if errors.Is(err, syscall.ECONNRESET) && h.Purpose != Tunnel { // the node accepted and closed the connection before it was used
		return h.classifySilentClose(h.Nodes.ExplainNoReply(err))
	}
	if err != nil {
		return err
	}
	defer c.Close()
	if h.dialTime = time.Since(start); h.Purpose != Control { // that reads the run id itself
		h.beginRestartCheck()
	}
	c.SetDeadline(time.Now().Add(h.Timeout + handshakeTimeout)) // must precede the AfterFunc, which may override it
	stop := context.AfterFunc(ctx, func() { c.SetDeadline(time.Now()) })
	defer stop()
	if h.Purpose != Tunnel {
		err := h.run(ctx, c)
		if h.View.Proven && h.Purpose != ReplicaReads { // the tracker reached the master with the same settings, so a hint about them would mislead
			err = node.WithoutHint(err)
		}
		if err != nil {
			return err
		}
	} else if err := h.checkRestart(ctx); err != nil {
		return err
	}
	if h.Purpose == Tunnel || h.result.LoginRequired {
		if err := h.checkReplica(ctx, nil); err != nil {
			return err
		}
	}
	h.result.FD, err = sys.DupConn(c)
	if err == nil && h.result.TLS != nil {
		sys.GrowSendBuffer(h.result.FD)
	}
	return err
}

// asHoldfast runs query on a new connection with holdfast's own login, so that a client's user needs no right
// for it and gets no entry in ACL LOG. It returns errNoOwnLogin if that would not be another user.
func (spec Spec) asHoldfast(ctx context.Context, query func(*handshake) error) error {
	if !spec.hasOtherLogin() {
		return errNoOwnLogin
	}
	spec.Purpose, spec.RESP3, spec.Plan = Shared, false, Plan{Login: config.CurrentLogin(spec.OwnLogin)}
	h := handshake{Spec: spec}
	h.query = func() error { return query(&h) }
	err := h.open(ctx)
	if err == nil {
		sys.Close(h.result.FD)
	}
	return err
}

func (spec Spec) hasOtherLogin() bool {
	return spec.OwnLogin.Password != "" && cmp.Or(spec.OwnLogin.Username, "default") != cmp.Or(spec.Plan.Login.Username, "default")
}

// dial opens a TCP connection with keepalives. It uses the same dial function as the tracker.
func (h *handshake) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	c, err := h.Nodes.Dial(ctx, "tcp", h.View.Master)
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second}) // fails only on a broken connection
	}
	return c, err
}

// classifySilentClose interprets a new connection that the node closed without sending anything.
// With TLS, a full node cannot send its error before the handshake. The node is assumed to be full
// if it has accepted other connections under this View, which shows that it does support TLS.
func (h *handshake) classifySilentClose(err error) error {
	if h.Nodes.TLS.Enabled && node.IsConnClosed(err) && h.Server.loader.hasResponded(h.View) {
		return errNodeProbablyFull
	}
	return err
}

// run performs the handshake with the node over c.
func (h *handshake) run(ctx context.Context, c net.Conn) error {
	transport := &tlsio.Transport{Conn: c}
	conn, err := h.Nodes.NewConn(context.Background(), transport, h.View.Master)
	switch {
	case err != nil && transport.Silent():
		return h.classifySilentClose(err)
	case err != nil:
		return err
	}
	h.Conn, h.certificate = conn, clientCertificate(h.Nodes.TLS)
	err = h.login()
	var refused *ReplayError
	if err == nil || errors.As(err, &refused) { // a restarted master may have lost the client's user
		err = cmp.Or(h.checkRestart(ctx), err)
	}
	if err != nil {
		return err
	}
	res := &h.result
	if !res.LoginRequired {
		if err := h.checkReplica(ctx, conn); err != nil {
			return err
		}
	}
	if h.query != nil {
		if !res.LoginRequired {
			err = h.query()
		}
		return err
	}
	if res.RoleVerified && !res.LoginRequired && h.Purpose != ReplicaReads {
		if err := h.ensureServerInfo(ctx); err != nil {
			return err
		}
	}
	if err := h.replay(h.Plan.Steps); err != nil {
		return err
	}
	res.Messages = append(res.Messages, h.Buffered()...)
	if h.Purpose != Exclusive && len(res.Messages) > 0 {
		return errors.New("the node sent more replies than expected during the handshake") // the extra data would be mistaken for the reply to a client's command
	}
	encrypted, ok := conn.Conn.(*tls.Conn)
	if !ok {
		return nil
	}
	t, earlyData, err := tlsio.Detach(encrypted)
	if err != nil {
		return fmt.Errorf("TLS: %w", err)
	}
	res.TLS, res.Messages = t, append(res.Messages, earlyData...)
	return nil
}
