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

	"holdfast/internal/testkit/suite"
)

// Handler answers one command. It runs on the connection's goroutine, so the next command is not
// read until it returns. Its writes are sent when it returns or calls Flush. A handler that blocks
// must also select on Conn.Done.
type Handler func(c *Conn, args []string)

// Command is a command that a ScriptedServer has received.
type Command struct {
	ConnID int // see Conn.ID
	Args   []string
}

// ScriptedServer is a RESP server whose behaviour a test controls. The handler of each command can
// be replaced at any time, and the server can refuse connections, hang, disconnect or send a
// partial reply. It records every command before it replies. Only the subscribe and unsubscribe
// commands are built in.
type ScriptedServer struct {
	addr string

	mu          sync.Mutex // guards the following fields
	listener    net.Listener
	closed      bool
	silent      bool
	handlers    map[string]Handler // by upper-case name
	onRead      func(*Conn, []byte)
	conns       map[*Conn]struct{}
	lastConnID  int
	commands    []Command
	awaitCursor map[string]int // for each name, the index in commands at which AwaitCommand resumes
	username    string
	password    string
	changed     chan struct{} // closed and replaced by notifyChanged

	wg sync.WaitGroup // accept loops and connections
}

// NewScriptedServer starts a server on a loopback port and closes it when the test ends.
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

// ListenScripted starts a server on addr, or on a free port of 127.0.0.1 if addr is "". The caller
// must Close it.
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
	s.addr = s.listener.Addr().String() // addr may have had port 0
	return s, nil
}

// Addr returns the server's host:port, which never changes.
func (s *ScriptedServer) Addr() string { return s.addr }

// AcceptConns resumes listening after RefuseConns.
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

// acceptLoop runs until RefuseConns or Close closes the listener.
func (s *ScriptedServer) acceptLoop(l net.Listener) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.listener != l { // the listener was closed in the meantime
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

// RefuseConns closes the listener, so that the kernel refuses new connections. Existing connections
// stay open.
func (s *ScriptedServer) RefuseConns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener != nil {
		s.listener.Close()
		s.listener = nil
	}
}

// CloseConns closes all client connections.
func (s *ScriptedServer) CloseConns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.Close()
	}
}

// SetSilent turns silent mode on or off. A silent server accepts connections and records commands
// but does not reply, so it looks like a frozen process. Those commands are not answered later
// either.
func (s *ScriptedServer) SetSilent(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silent = on
}

// RequireAuth makes connections authenticate with AUTH or HELLO before any other command. An empty
// password disables the check, and an empty username means "default". Connections that are already
// authenticated stay so.
func (s *ScriptedServer) RequireAuth(username, password string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.username, s.password = username, password
}

// Close closes the listener and all connections, and waits for their goroutines.
func (s *ScriptedServer) Close() {
	s.mu.Lock()
	s.closed = true // AcceptConns does nothing from now on
	s.mu.Unlock()
	s.RefuseConns()
	s.CloseConns()
	s.wg.Wait()
}

// Handle sets the handler of a command. name has one or two words, and a two-word name such as
// "SENTINEL MASTER" takes precedence. The name "" matches every command that has no handler of its
// own. A nil h removes the handler.
func (s *ScriptedServer) Handle(name string, h Handler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h == nil {
		delete(s.handlers, strings.ToUpper(name))
		return
	}
	s.handlers[strings.ToUpper(name)] = h
}

// OnRead sets a hook that sees all bytes as they arrive, even those of incomplete commands. It runs
// on the connection's goroutine and may write replies, like a Handler.
func (s *ScriptedServer) OnRead(f func(c *Conn, b []byte)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onRead = f
}

func (s *ScriptedServer) readHook() func(*Conn, []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.onRead
}

// dispatch records a command and returns its handler.
func (s *ScriptedServer) dispatch(c *Conn, args []string) Handler {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commands = append(s.commands, Command{ConnID: c.id, Args: args})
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

// Commands returns all commands received so far.
func (s *ScriptedServer) Commands() []Command {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.commands)
}

// CountCommands returns the number of received commands that start with name, which may have
// several words.
func (s *ScriptedServer) CountCommands(name string) (n int) {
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

// AwaitCommand waits for and returns the next command that starts with name, which may have several
// words. Successive calls with the same name return successive commands.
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

// ConnCount returns the number of open connections.
func (s *ScriptedServer) ConnCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// AwaitConnCount waits until exactly n connections are open.
func (s *ScriptedServer) AwaitConnCount(ctx context.Context, n int) error {
	return s.await(ctx, fmt.Sprintf("%d connections", n), func() bool { return len(s.conns) == n })
}

// await waits until cond, which is called with s.mu locked, returns true.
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
			return errors.Join(fmt.Errorf("%s: gave up waiting for %s", s.addr, what), context.Cause(ctx))
		}
	}
}

// notifyChanged wakes all callers of await. s.mu must be locked.
func (s *ScriptedServer) notifyChanged() {
	close(s.changed)
	s.changed = make(chan struct{})
}
