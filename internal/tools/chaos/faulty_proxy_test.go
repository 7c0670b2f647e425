package chaos

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidwall/redcon"

	"holdfast/internal/testkit/respclient"
)

// proxyBehavior returns the replies to a batch of commands from one client. A correct one forwards
// each command. A nil result closes the client.
type proxyBehavior func(fc *faultyConn, commands []redcon.Command) []string

// bugCount counts how often a faulty proxy has misbehaved.
var bugCount atomic.Int64

// awaitNextBug returns an inject function that waits until a faulty proxy misbehaves again.
func awaitNextBug() func(context.Context, *injector) error {
	before := bugCount.Load()
	return func(ctx context.Context, _ *injector) error {
		return retry(ctx, func() error {
			if bugCount.Load() == before {
				return errors.New("the faulty proxy has not misbehaved yet")
			}
			return nil
		})
	}
}

// faultyConn is one client of a faulty proxy, with its dedicated upstream.
type faultyConn struct {
	target        string
	foreignAddr   string // another application's Redis
	client        net.Conn
	upstream      *respclient.Conn
	dialedAt      time.Time // when the upstream was dialed
	count         int       // for use by the proxyBehavior
	lastReplies   map[string]string
	delayedWrite  []byte
	dropSubsAfter time.Duration // subscriptions are dropped after this time; 0 means never
}

// faultyProxy returns an Endpoint with the given behavior. It does not follow failovers.
func faultyProxy(behavior proxyBehavior) Endpoint { return faultyProxyDroppingSubs(behavior, 0) }

func faultyProxyDroppingSubs(behavior proxyBehavior, dropSubsAfter time.Duration) Endpoint {
	return func(ctx context.Context, env *Env, _ io.Writer) (*RunningEndpoint, error) {
		master, err := env.Master(ctx)
		if err != nil {
			return nil, err
		}
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			for {
				client, err := ln.Accept()
				if err != nil {
					return
				}
				conn := &faultyConn{target: master.Addr, client: client, lastReplies: map[string]string{}, dropSubsAfter: dropSubsAfter}
				if env.foreign != nil {
					conn.foreignAddr = env.foreign.Nodes[0].Addr
				}
				wg.Go(func() { serveFaulty(ctx, conn, behavior) })
			}
		})
		return &RunningEndpoint{Addr: ln.Addr().String(), Stop: func() { cancel(); ln.Close(); wg.Wait() }}, nil
	}
}

func serveFaulty(ctx context.Context, fc *faultyConn, behavior proxyBehavior) {
	defer fc.client.Close()
	defer context.AfterFunc(ctx, func() { fc.client.Close() })()
	if fc.redial() != nil {
		return
	}
	defer func() { fc.upstream.Close() }()
	in := redcon.NewReader(fc.client)
	for {
		commands, err := in.ReadCommands()
		if err != nil {
			return
		}
		if strings.Contains(commandName(commands[0]), "SUBSCRIBE") {
			fc.relay(ctx, commands[0].Raw)
			return
		}
		replies := behavior(fc, commands)
		if replies == nil {
			return
		}
		if _, err := io.WriteString(fc.client, strings.Join(replies, "")); err != nil {
			return
		}
	}
}

// redial replaces the upstream, which discards its session state.
func (fc *faultyConn) redial() error {
	if fc.upstream != nil {
		fc.upstream.Close()
	}
	upstream, err := respclient.Dial(fc.target, time.Minute)
	if err != nil {
		return err
	}
	fc.upstream, fc.dialedAt = upstream, time.Now()
	return nil
}

// forward sends raw bytes to the upstream and returns the next reply, preceded by any push
// messages.
func (fc *faultyConn) forward(raw []byte) (replies []string) {
	if _, err := fc.upstream.Write(raw); err != nil {
		return nil
	}
	for {
		r, err := fc.upstream.Frame()
		if err != nil {
			return nil
		}
		if replies = append(replies, r); r[0] != '>' {
			return replies
		}
	}
}

// relay copies bytes in both directions for a subscriber. Copying to the server ends when the
// client closes; copying to the client ends when the last upstream closes.
func (fc *faultyConn) relay(ctx context.Context, raw []byte) {
	defer context.AfterFunc(ctx, func() { fc.client.Close() })()
	if _, err := fc.upstream.Write(raw); err != nil {
		return
	}
	var current atomic.Pointer[respclient.Conn]
	current.Store(fc.upstream)
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 1024)
		for {
			n, err := fc.client.Read(buf)
			if _, werr := current.Load().Write(buf[:n]); err != nil || werr != nil {
				current.Load().Close()
				return
			}
		}
	}()
	if fc.dropSubsAfter != 0 {
		_ = fc.upstream.SetReadDeadline(time.Now().Add(fc.dropSubsAfter))
		_, _ = io.Copy(fc.client, fc.upstream)
		if fc.redial() == nil {
			current.Store(fc.upstream)
		}
	}
	_, _ = io.Copy(fc.client, fc.upstream)
	fc.client.Close()
	<-done
}

func commandName(c redcon.Command) string { return strings.ToUpper(string(c.Args[0])) }

// matchesCommand reports whether c is the given command and its key starts with keyPrefix.
func matchesCommand(c redcon.Command, command, keyPrefix string) bool {
	return commandName(c) == command && len(c.Args) > 1 && strings.HasPrefix(string(c.Args[1]), keyPrefix)
}

// forwardAll forwards every command, as a correct proxy does.
func forwardAll(fc *faultyConn, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		r := fc.forward(c.Raw)
		if r == nil {
			return nil
		}
		replies = append(replies, r...)
	}
	return replies
}

// everyTwentieth applies behavior to every twentieth matching command and forwards the rest.
func everyTwentieth(matches func(redcon.Command) bool, behavior func(fc *faultyConn, c redcon.Command) []string) proxyBehavior {
	return func(fc *faultyConn, commands []redcon.Command) (replies []string) {
		for _, c := range commands {
			handle := func(fc *faultyConn, c redcon.Command) []string { return fc.forward(c.Raw) }
			if matches(c) {
				if fc.count++; fc.count%20 == 0 {
					handle = behavior
					bugCount.Add(1)
				}
			}
			r := handle(fc, c)
			if r == nil {
				return nil
			}
			replies = append(replies, r...)
		}
		return replies
	}
}

func isWriterPush(c redcon.Command) bool   { return matchesCommand(c, "RPUSH", "list:writer") }
func isWriterSet(c redcon.Command) bool    { return matchesCommand(c, "SET", "writer") }
func isMulti(c redcon.Command) bool        { return commandName(c) == "MULTI" }
func isReaderLindex(c redcon.Command) bool { return matchesCommand(c, "LINDEX", "list:reader") }

// resendWrite sends a write, reconnects, and sends the write again.
func resendWrite(fc *faultyConn, c redcon.Command) []string {
	if _, err := fc.upstream.Write(c.Raw); err != nil || fc.redial() != nil {
		return nil
	}
	return fc.forward(c.Raw)
}

// swapReplies swaps the first two replies of the third batch.
func swapReplies(fc *faultyConn, commands []redcon.Command) []string {
	replies := forwardAll(fc, commands)
	if len(replies) > 1 {
		fc.count++
	}
	if len(replies) > 1 && fc.count == 3 {
		replies[0], replies[1] = replies[1], replies[0]
		bugCount.Add(1)
	}
	return replies
}

// dropSessionState reconnects to the master five times a second without restoring session state.
func dropSessionState(fc *faultyConn, commands []redcon.Command) []string {
	if time.Since(fc.dialedAt) > 200*time.Millisecond && fc.redial() != nil {
		return nil
	}
	return forwardAll(fc, commands)
}

// ackWithoutWriting replies OK to a write without forwarding it.
func ackWithoutWriting(*faultyConn, redcon.Command) []string { return []string{"+OK\r\n"} }

// misrouteWrite sends a write to another application's Redis.
func misrouteWrite(fc *faultyConn, c redcon.Command) []string {
	sideConn, err := respclient.Dial(fc.foreignAddr, time.Minute)
	if err != nil {
		return nil
	}
	defer sideConn.Close()
	return (&faultyConn{upstream: sideConn}).forward(c.Raw)
}

// applyAndReject applies a write and replies that it was not executed.
func applyAndReject(fc *faultyConn, c redcon.Command) []string {
	fc.forward(c.Raw)
	return []string{"-MASTERDOWN not executed\r\n"}
}

// applyAndReplyUncertain applies a write and replies that its outcome is unknown.
func applyAndReplyUncertain(fc *faultyConn, c redcon.Command) []string {
	fc.forward(c.Raw)
	return []string{"-UNCERTAIN it may have been applied\r\n"}
}

// applyHalfTransaction applies one half of a transfer that no client sent.
func applyHalfTransaction(fc *faultyConn, c redcon.Command) []string {
	sideConn, err := respclient.Dial(fc.target, time.Minute)
	if err != nil {
		return nil
	}
	defer sideConn.Close()
	if _, err := sideConn.Do("DECRBY", "from:transfer-1", "1"); err != nil {
		return nil
	}
	return fc.forward(c.Raw)
}

func closeClient(*faultyConn, redcon.Command) []string { return nil }

// neverReply waits until the client gives up.
func neverReply(fc *faultyConn, _ redcon.Command) []string {
	_, _ = fc.client.Read(make([]byte, 1))
	return nil
}

// serveStaleReads replies to a read with the result of the previous read of that key.
func serveStaleReads(fc *faultyConn, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		r := fc.forward(c.Raw)
		if r == nil {
			return nil
		}
		if isReaderLindex(c) {
			key := string(c.Args[1])
			if old, ok := fc.lastReplies[key]; ok {
				fc.lastReplies[key], r[0] = r[0], old
				bugCount.Add(1)
			} else {
				fc.lastReplies[key] = r[0]
			}
		}
		replies = append(replies, r...)
	}
	return replies
}

// reorderWrites acknowledges a write immediately but forwards it after the next one.
func reorderWrites(fc *faultyConn, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		if isWriterPush(c) && fc.delayedWrite == nil {
			fc.delayedWrite = append(fc.delayedWrite, c.Raw...)
			replies = append(replies, respclient.Integer(1))
			continue
		}
		r := fc.forward(c.Raw)
		if fc.delayedWrite != nil && r != nil && isWriterPush(c) {
			fc.forward(fc.delayedWrite)
			fc.delayedWrite = nil
			bugCount.Add(1)
		}
		if r == nil {
			return nil
		}
		replies = append(replies, r...)
	}
	return replies
}
