package redistest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"holdfast/internal/suite"
)

// Handler answers one command. It runs on the connection's own goroutine, which
// reads the next command when it has returned; what it writes is sent then, or
// at Flush. A handler that waits for something must also wait for Conn.Done.
type Handler func(c *Conn, args []string)

// Command is one command that a script received.
type Command struct {
	Conn int // the connection's number, from 1 on
	Args []string
}

// ScriptedServer is a server that speaks RESP and does exactly what it is told: what it
// answers to each command can be changed at any time, and it can refuse, hang,
// cut, and answer half a frame. It records every command before it answers. It
// knows no command by itself but the subscribing ones.
type ScriptedServer struct {
	addr string

	mu          sync.Mutex // guards what follows
	listener    net.Listener
	closed      bool
	silent      bool
	handlers    map[string]Handler // by upper-case name
	onRead      func(*Conn, []byte)
	conns       map[*Conn]struct{}
	lastConnID  int
	commands    []Command
	awaitCursor map[string]int // how many of commands AwaitCommand has seen, by name
	username    string
	password    string
	changed     chan struct{} // closed and replaced whenever something of the above changes

	wg sync.WaitGroup // accept loops and connections
}

// NewScriptedServer starts a script on a loopback port for a test, and closes it at the
// test's end.
func NewScriptedServer(tb testing.TB) *ScriptedServer {
	tb.Helper()
	suite.Uses(tb, suite.TLS)
	s, err := ListenScripted("")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(s.Close)
	return s
}

// ListenScripted starts a script on addr; "" is a free port of 127.0.0.1. The caller must
// Close it.
func ListenScripted(addr string) (*ScriptedServer, error) {
	if addr == "" {
		port, err := FreePort()
		if err != nil {
			return nil, err
		}
		addr = fmt.Sprintf("127.0.0.1:%d", port)
	}
	s := &ScriptedServer{
		addr:        addr,
		handlers:    make(map[string]Handler),
		conns:       make(map[*Conn]struct{}),
		awaitCursor: make(map[string]int),
		changed:     make(chan struct{}),
	}
	maps.Copy(s.handlers, pubsubHandlers)
	if err := s.AcceptConns(); err != nil {
		return nil, err
	}
	s.addr = s.listener.Addr().String() // addr may have named port 0
	return s, nil
}

// Addr is the script's host:port; it stays the same.
func (s *ScriptedServer) Addr() string { return s.addr }

// AcceptConns takes new connections again after Refuse.
func (s *ScriptedServer) AcceptConns() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.listener != nil {
		return nil
	}
	l, err := net.Listen("tcp", s.addr)
	if err != nil {
		return fmt.Errorf("scripted server: %w", err)
	}
	s.listener = l
	s.wg.Go(func() { s.acceptLoop(l) })
	return nil
}

// acceptLoop ends when the listener is closed, by Refuse or Close.
func (s *ScriptedServer) acceptLoop(l net.Listener) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.listener != l { // refused or closed meanwhile
			s.mu.Unlock()
			nc.Close()
			return
		}
		s.lastConnID++
		c := newConn(s, s.lastConnID, nc)
		s.conns[c] = struct{}{}
		s.wg.Go(c.serve)
		s.notifyChanged()
		s.mu.Unlock()
	}
}

// Refuse closes the listener, so that new connections are refused by the kernel.
// Those that exist stay.
func (s *ScriptedServer) Refuse() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener != nil {
		s.listener.Close()
		s.listener = nil
	}
}

// Cut closes all connections.
func (s *ScriptedServer) Cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.Cut()
	}
}

// Silence makes the script accept, read and record as before but answer nothing,
// as a frozen process whose kernel still accepts. What came meanwhile is not
// answered later.
func (s *ScriptedServer) Silence(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silent = on
}

// Require makes every connection log in with AUTH or HELLO before anything else.
// An empty password asks for nothing, an empty username means "default".
// Connections that are logged in stay so.
func (s *ScriptedServer) Require(username, password string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.username, s.password = username, password
}

// Close ends the listener and all connections and waits for their goroutines.
func (s *ScriptedServer) Close() {
	s.mu.Lock()
	s.closed = true // no Accept from here on
	s.mu.Unlock()
	s.Refuse()
	s.Cut()
	s.wg.Wait()
}

// Handle makes h the answer to a command from now on. The name is of one or two
// words ("SENTINEL MASTER"), of which two go first; "" is every command that has
// no handler of its own. A nil h makes the command unknown.
func (s *ScriptedServer) Handle(name string, h Handler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h == nil {
		delete(s.handlers, strings.ToUpper(name))
		return
	}
	s.handlers[strings.ToUpper(name)] = h
}

// Overhear has f see all bytes as they come, before the commands that they belong to
// are whole. It runs on the connection's goroutine and may answer, as handlers do.
func (s *ScriptedServer) Overhear(f func(c *Conn, b []byte)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onRead = f
}

func (s *ScriptedServer) readHook() func(*Conn, []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.onRead
}

// dispatch records a command and says how to answer it.
func (s *ScriptedServer) dispatch(c *Conn, args []string) Handler {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commands = append(s.commands, Command{Conn: c.id, Args: args})
	s.notifyChanged()
	name := strings.ToUpper(args[0])
	switch {
	case s.silent:
		return noReply
	case s.password != "" && !c.authenticated && name != "AUTH" && name != "HELLO":
		return Error("NOAUTH Authentication required.")
	}
	if len(args) > 1 {
		if h, ok := s.handlers[name+" "+strings.ToUpper(args[1])]; ok {
			return h
		}
	}
	if h, ok := s.handlers[name]; ok {
		return h
	}
	if h, ok := s.handlers[""]; ok {
		return h
	}
	return unknownCommand
}

func unknownCommand(c *Conn, args []string) {
	text := fmt.Sprintf("ERR unknown command '%s', with args beginning with: ", args[0])
	for _, a := range args[1:] {
		text += "'" + a + "' "
	}
	Error(text)(c, args)
}

// Commands returns everything that was received so far.
func (s *ScriptedServer) Commands() []Command {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.commands)
}

// Count says how many commands of that name (one or more words) were received.
func (s *ScriptedServer) Count(name string) (n int) {
	for _, cmd := range s.Commands() {
		if cmd.matches(name) {
			n++
		}
	}
	return n
}

func (c Command) matches(name string) bool {
	words := strings.Fields(name)
	return len(words) <= len(c.Args) && slices.EqualFunc(words, c.Args[:len(words)], strings.EqualFold)
}

// AwaitCommand returns the next command of that name (one or more words) which
// no earlier AwaitCommand with the same name has returned, and waits for it if
// it has not come yet.
func (s *ScriptedServer) AwaitCommand(ctx context.Context, name string) (cmd Command, err error) {
	err = s.await(ctx, "the command "+name, func() bool {
		for i, received := range s.commands[s.awaitCursor[name]:] {
			if received.matches(name) {
				s.awaitCursor[name] += i + 1
				cmd = received
				return true
			}
		}
		return false
	})
	return cmd, err
}

// Conns is the number of open connections.
func (s *ScriptedServer) Conns() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// AwaitConnCount waits until exactly n connections are open.
func (s *ScriptedServer) AwaitConnCount(ctx context.Context, n int) error {
	return s.await(ctx, fmt.Sprintf("%d connections", n), func() bool { return len(s.conns) == n })
}

// await waits until holds, which is called under the lock, is true.
func (s *ScriptedServer) await(ctx context.Context, what string, cond func() bool) error {
	for {
		s.mu.Lock()
		ok, changed := cond(), s.changed
		s.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("%s awaited in vain: %s", s.addr, what), context.Cause(ctx))
		}
	}
}

// notifyChanged wakes everybody who awaits something. The lock must be held.
func (s *ScriptedServer) notifyChanged() {
	close(s.changed)
	s.changed = make(chan struct{})
}
