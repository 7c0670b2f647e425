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

	"holdfast/internal/respclient"
)

// trick answers some commands that a client sent together. An honest one forwards
// each and returns the reply; nil cuts the client.
type trick func(l *link, commands []redcon.Command) []string

// played counts the tricks that were played.
var played atomic.Int64

// untilPlayed returns the inject of a fault that lasts until the next trick was played.
func untilPlayed() func(context.Context, *scene) error {
	before := played.Load()
	return func(ctx context.Context, _ *scene) error {
		return retry(ctx, func() error {
			if played.Load() == before {
				return errors.New("no trick was played")
			}
			return nil
		})
	}
}

// link is one client of a crooked proxy and its own upstream.
type link struct {
	target   string
	other    string // another application's Redis
	client   net.Conn
	upstream *respclient.Conn
	born     time.Time // of the upstream
	count    int       // for the trick
	kept     map[string]string
	held     []byte
	deaf     time.Duration // a subscription is forgotten after so long; 0: never
}

// crooked is an Endpoint that follows no failover, and plays a trick.
func crooked(play trick) Endpoint { return crookedAndDeaf(play, 0) }

func crookedAndDeaf(play trick, deaf time.Duration) Endpoint {
	return func(ctx context.Context, s *Stage, _ io.Writer) (*Front, error) {
		master, err := s.Master(ctx)
		if err != nil {
			return nil, err
		}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() {
			for {
				client, err := l.Accept()
				if err != nil {
					return
				}
				link := &link{target: master.Addr, client: client, kept: map[string]string{}, deaf: deaf}
				if s.foreign != nil {
					link.other = s.foreign.Nodes[0].Addr
				}
				wg.Go(func() { serveCrooked(ctx, link, play) })
			}
		})
		return &Front{Addr: l.Addr().String(), Stop: func() { cancel(); l.Close(); wg.Wait() }}, nil
	}
}

func serveCrooked(ctx context.Context, l *link, play trick) {
	defer l.client.Close()
	defer context.AfterFunc(ctx, func() { l.client.Close() })()
	if l.redial() != nil {
		return
	}
	defer func() { l.upstream.Close() }()
	in := redcon.NewReader(l.client)
	for {
		commands, err := in.ReadCommands()
		if err != nil {
			return
		}
		if strings.Contains(name(commands[0]), "SUBSCRIBE") {
			l.relay(ctx, commands[0].Raw)
			return
		}
		replies := play(l, commands)
		if replies == nil {
			return
		}
		if _, err := io.WriteString(l.client, strings.Join(replies, "")); err != nil {
			return
		}
	}
}

// redial replaces the upstream, and forgets all that it knew.
func (l *link) redial() error {
	if l.upstream != nil {
		l.upstream.Close()
	}
	upstream, err := respclient.Dial(l.target, time.Minute)
	if err != nil {
		return err
	}
	l.upstream, l.born = upstream, time.Now()
	return nil
}

// forward sends raw bytes to the upstream and returns the next reply, after the
// pushes before it.
func (l *link) forward(raw []byte) (replies []string) {
	if _, err := l.upstream.Write(raw); err != nil {
		return nil
	}
	for {
		r, err := l.upstream.Frame()
		if err != nil {
			return nil
		}
		if replies = append(replies, r); r[0] != '>' {
			return replies
		}
	}
}

// relay serves a subscriber: bytes in both directions. What goes down ends with
// the client, what comes up ends with the last upstream.
func (l *link) relay(ctx context.Context, raw []byte) {
	defer context.AfterFunc(ctx, func() { l.client.Close() })()
	if _, err := l.upstream.Write(raw); err != nil {
		return
	}
	var current atomic.Pointer[respclient.Conn]
	current.Store(l.upstream)
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 1024)
		for {
			n, err := l.client.Read(buf)
			if _, werr := current.Load().Write(buf[:n]); err != nil || werr != nil {
				current.Load().Close()
				return
			}
		}
	}()
	if l.deaf != 0 {
		_ = l.upstream.SetReadDeadline(time.Now().Add(l.deaf))
		_, _ = io.Copy(l.client, l.upstream)
		if l.redial() == nil {
			current.Store(l.upstream)
		}
	}
	_, _ = io.Copy(l.client, l.upstream)
	l.client.Close()
	<-done
}

func name(c redcon.Command) string { return strings.ToUpper(string(c.Args[0])) }

// to reports whether the command names this place of a writer.
func to(c redcon.Command, command, place string) bool {
	return name(c) == command && len(c.Args) > 1 && strings.HasPrefix(string(c.Args[1]), place)
}

// honest forwards everything.
func honest(l *link, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		r := l.forward(c.Raw)
		if r == nil {
			return nil
		}
		replies = append(replies, r...)
	}
	return replies
}

// sometimes plays a trick on every twentieth command that is one of those.
func sometimes(is func(redcon.Command) bool, play func(l *link, c redcon.Command) []string) trick {
	return func(l *link, commands []redcon.Command) (replies []string) {
		for _, c := range commands {
			answer := func(l *link, c redcon.Command) []string { return l.forward(c.Raw) }
			if is(c) {
				if l.count++; l.count%20 == 0 {
					answer = play
					played.Add(1)
				}
			}
			r := answer(l, c)
			if r == nil {
				return nil
			}
			replies = append(replies, r...)
		}
		return replies
	}
}

func pushes(c redcon.Command) bool { return to(c, "RPUSH", "list:writer") }
func sets(c redcon.Command) bool   { return to(c, "SET", "writer") }
func begins(c redcon.Command) bool { return name(c) == "MULTI" }
func looks(c redcon.Command) bool  { return to(c, "LINDEX", "list:reader") }

// retries sends a write, loses the connection, and sends the write again.
func retries(l *link, c redcon.Command) []string {
	if _, err := l.upstream.Write(c.Raw); err != nil || l.redial() != nil {
		return nil
	}
	return l.forward(c.Raw)
}

// swaps exchanges the first two replies of the third batch.
func swaps(l *link, commands []redcon.Command) []string {
	replies := honest(l, commands)
	if len(replies) > 1 {
		l.count++
	}
	if len(replies) > 1 && l.count == 3 {
		replies[0], replies[1] = replies[1], replies[0]
		played.Add(1)
	}
	return replies
}

// forgets reconnects to the master five times a second, without the state.
func forgets(l *link, commands []redcon.Command) []string {
	if time.Since(l.born) > 200*time.Millisecond && l.redial() != nil {
		return nil
	}
	return honest(l, commands)
}

// pretends says OK to a write that it does not send.
func pretends(*link, redcon.Command) []string { return []string{"+OK\r\n"} }

// strays sends a write to another application's Redis.
func strays(l *link, c redcon.Command) []string {
	aside, err := respclient.Dial(l.other, time.Minute)
	if err != nil {
		return nil
	}
	defer aside.Close()
	return (&link{upstream: aside}).forward(c.Raw)
}

// denies applies a write and says that it did not.
func denies(l *link, c redcon.Command) []string {
	l.forward(c.Raw)
	return []string{"-MASTERDOWN not executed\r\n"}
}

// doubts applies a write and says that nobody knows.
func doubts(l *link, c redcon.Command) []string {
	l.forward(c.Raw)
	return []string{"-UNCERTAIN it may have been applied\r\n"}
}

// tears applies half of a transaction that nobody asked for.
func tears(l *link, c redcon.Command) []string {
	aside, err := respclient.Dial(l.target, time.Minute)
	if err != nil {
		return nil
	}
	defer aside.Close()
	if _, err := aside.Do("DECRBY", "from:transfer-1", "1"); err != nil {
		return nil
	}
	return l.forward(c.Raw)
}

// cuts closes the connection.
func cuts(*link, redcon.Command) []string { return nil }

// hangs never answers: it waits until the client has given up.
func hangs(l *link, _ redcon.Command) []string {
	_, _ = l.client.Read(make([]byte, 1))
	return nil
}

// remembers answers a read from the time before.
func remembers(l *link, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		r := l.forward(c.Raw)
		if r == nil {
			return nil
		}
		if looks(c) {
			key := string(c.Args[1])
			if old, ok := l.kept[key]; ok {
				l.kept[key], r[0] = r[0], old
				played.Add(1)
			} else {
				l.kept[key] = r[0]
			}
		}
		replies = append(replies, r...)
	}
	return replies
}

// delays acknowledges a write and sends it after the next one.
func delays(l *link, commands []redcon.Command) (replies []string) {
	for _, c := range commands {
		if pushes(c) && l.held == nil {
			l.held = append(l.held, c.Raw...)
			replies = append(replies, respclient.Integer(1))
			continue
		}
		r := l.forward(c.Raw)
		if l.held != nil && r != nil && pushes(c) {
			l.forward(l.held)
			l.held = nil
			played.Add(1)
		}
		if r == nil {
			return nil
		}
		replies = append(replies, r...)
	}
	return replies
}
