package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/handover"
	"holdfast/health"
	"holdfast/legible"
	"holdfast/proxy"
)

// HUP starts a successor: the program that is on disk now, with the same arguments. The
// successor reads the configuration, proves the masters, and then takes over listening sockets
// and clients. Nothing is changed in a running process, and until the successor serves, this
// one continues as before.

// Messages between the two processes, in this order except for the last two. Their numbers never
// change, because the two may be of different versions. The successor sends sayReady or sayWhy,
// sayServing and an answer for each client; the predecessor sends the others.
const (
	saySocket  byte = 1 // a listening socket, named by its configured address
	sayScripts byte = 2 // the scripts of the clients, by master
	sayReady   byte = 3 // names the masters that are not proven, with the reasons
	sayGo      byte = 4 // names the virtual routers that the successor owns from now on
	sayServing byte = 5
	sayClient  byte = 6
	sayTaken   byte = 7
	sayRefused byte = 8
	sayYours   byte = 9  // confirms the clients that the successor has accepted; with a payload, all the rest: it serves alone from now on
	sayAccount byte = 10 // what the reload meant to the clients, once most have moved
	// Before sayScripts, by master:
	sayReplicas      byte = 11 // a masterState: the replica that serves clients, the lineage, open cursors
	sayIntroductions byte = 12 // what the masters have said of themselves
	// Instead of sayReady:
	sayWhy byte = 13 // why the successor ends
)

// formatRouters returns the payload of sayGo.
func formatRouters(names []string) []byte { return []byte(strings.Join(names, "\n")) }

// parseRouters reads the payload of sayGo.
func parseRouters(payload []byte) []string { return strings.Split(string(payload), "\n") }

// formatUnproven returns the payload of sayReady, which successor.expect reads.
func formatUnproven(reasons map[string]string) (payload []byte) {
	for name, why := range reasons {
		payload = fmt.Appendln(payload, name, legible.Line(why))
	}
	return payload
}

// allClients is the payload of the sayYours after which the successor serves alone.
const allClients = "all"

// webSocket is the prefix for the address of the health server, among those of the listeners.
const webSocket = "health "

const (
	// successorFD is the descriptor of the line to the predecessor. The environment variable
	// says that there is one.
	successorFD = 3
	asSuccessor = "HOLDFAST_SUCCESSOR"
	lookAgain   = 100 * time.Millisecond
)

// Variables, because tests shorten them.
var (
	startTime    = 30 * time.Second // for a successor to be ready
	exchangeTime = 5 * time.Second  // for any answer after that
)

// reload is the state of this process' handover to a successor. It belongs to house.run.
type reload struct {
	house
	callOff   context.CancelFunc // cancels the start of a successor; nil: none is being started
	began     time.Time          // when the start of the last successor began
	again     bool               // HUP has come meanwhile: that successor may have read the configuration too early
	succeeded bool               // a successor serves
	outcome   chan outcome
	given     chan struct{}      // closed when no client is left here
	unwatch   context.CancelFunc // stops watching the Sentinels
}

// lastReload describes the last reload.
type lastReload struct {
	mu sync.Mutex
	is health.Reload
}

func (l *lastReload) now() health.Reload {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.is
}

func (l *lastReload) failed(began time.Time, why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.is.Began, l.is.Failed, l.is.Fault = began, time.Now(), why
}

func (l *lastReload) cameOff(account []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if json.Unmarshal(account, &l.is) == nil {
		l.is.TookOver = time.Now()
	}
}

// outcome is the result of starting a successor. Without an error, the successor serves.
type outcome struct {
	successor *successor
	gone      proxy.Passage // the first clients
	err       error
}

// begin handles HUP. A process that is draining has nothing to hand over.
func (r *reload) begin(owning context.Context) {
	switch {
	case r.succeeded:
		r.shepherd.pass(syscall.SIGHUP)
	case owning.Err() != nil:
		r.last.failed(time.Now(), "this process drains")
		r.log.Warn().Msg("no successor is started: this process drains")
	case r.callOff != nil:
		r.again = true
	default:
		ctx, callOff := context.WithCancel(owning)
		r.callOff, r.began = callOff, time.Now()
		r.log.Info().Str("program", executable).Msg("a successor is started")
		notifyReload()
		go func() {
			s, gone, err := r.succeed(ctx)
			r.outcome <- outcome{s, gone, err}
		}()
	}
}

// settle applies the outcome, and reports whether a successor serves.
func (r *reload) settle(o outcome) bool {
	r.callOff()
	r.callOff = nil
	if r.succeeded = o.err == nil; r.succeeded {
		r.log.Info().Int("pid", o.successor.process.Pid).Msg("a successor serves and takes over the clients")
		r.proxy.Shut()
	} else {
		notify("READY=1") // in place of the successor
		why := o.err.Error()
		r.last.failed(r.began, why)
		r.log.Error().Str("reason", why).Msg("the reload failed; this process continues to serve")
	}
	return r.succeeded
}

// successor is a process that will replace this one.
type successor struct {
	line    *handover.Line
	process *os.Process
	ended   <-chan struct{}
	log     zerolog.Logger
	lost    error // why it takes no more clients; nil: it does
}

// executable is the path that this process was started from. The file there may now be another
// version.
var executable = named()

func named() string {
	path, err := exec.LookPath(os.Args[0])
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		path, _ = os.Executable()
	}
	return path
}

// start starts a successor. It inherits what this process has inherited, the line and the pipe
// of the shepherd, but no other open file.
func (h house) start() (*successor, error) {
	sh := h.shepherd
	if err := sh.prepare(); err != nil {
		return nil, err
	}
	line, theirs, err := handover.Pair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.Command(executable, os.Args[1:]...)
	cmd.Env = append(os.Environ(), asSuccessor+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.ExtraFiles = []*os.File{theirs, sh.tell}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // this process forwards the signals of a terminal
	if err := cmd.Start(); err != nil {
		line.Close()
		return nil, err
	}
	return &successor{line: line, process: cmd.Process, ended: sh.follow(cmd.Process.Pid), log: h.log}, nil
}

// succeed starts a successor and returns when that has proven itself. If it returns an error, for
// instance because ctx ended, the successor has ended and this process serves as before.
func (h house) succeed(ctx context.Context) (s *successor, gone proxy.Passage, err error) {
	s, err = h.start()
	if err != nil {
		return nil, gone, fmt.Errorf("the successor cannot be started: %w", err)
	}
	wanted := context.AfterFunc(ctx, func() { s.line.Close() })
	s.line.Within(startTime)
	err = s.provide(h)
	if err == nil {
		err = s.expect(sayReady, h.unproven())
	}
	var allowSwitchovers func()
	if err == nil {
		allowSwitchovers, err = h.group.BarSwitchovers()
	}
	ceded := err == nil
	if ceded {
		h.nodes.moving.Lock()
		s.line.Within(exchangeTime)
		owned := h.routers.Cede()
		err = s.line.Send(handover.Frame{Kind: sayGo, Payload: formatRouters(owned)})
		if err == nil {
			err = s.expect(sayServing, nil)
		}
	}
	if !wanted() {
		err = errors.New("the reload was cancelled")
	}
	if err == nil {
		gone, err = s.prove(ctx, h.proxy)
	}
	if err == nil {
		h.shepherd.report(s.process.Pid, serves)
		return s, gone, nil
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errors.New("the successor takes too long")
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		err = errors.New("the successor has ended; its log messages before this one say why")
	}
	s.end()
	if ceded {
		h.routers.Resume()
		h.nodes.moving.Unlock()
		allowSwitchovers()
	}
	return nil, gone, err
}

// prove gives the successor its first clients, and leaves the rest to it unless it ends or hangs over
// them: then only they are lost.
func (s *successor) prove(ctx context.Context, p *proxy.Proxy) (gone proxy.Passage, err error) {
	first, end := context.WithTimeout(ctx, lookAgain)
	defer end()
	gone = p.HandOver(first, func(all []proxy.Client) []bool {
		end()
		return s.take(all)
	})
	select {
	case <-s.ended:
		return gone, io.EOF
	case <-time.After(lookAgain):
	case <-ctx.Done():
	}
	if s.lost != nil {
		return gone, s.lost
	}
	s.line.Within(exchangeTime)
	return gone, s.line.Send(handover.Frame{Kind: sayYours, Payload: []byte(allClients)})
}

// end stops the successor and returns when it owns nothing any more, in particular no virtual
// address.
func (s *successor) end() {
	s.process.Kill()
	s.line.Close()
	select {
	case <-s.ended:
	case <-time.After(exchangeTime):
	}
}

// provide gives a successor what it needs before it can serve.
func (s *successor) provide(h house) error {
	sockets := h.proxy.Listening()
	if f := h.health.Listening(); f != nil {
		sockets[webSocket+h.cfg.Health.Address] = f
	}
	var err error
	for address, f := range sockets {
		if err == nil {
			err = s.line.Send(handover.Frame{Kind: saySocket, Payload: []byte(address), Files: []int{descriptor(f)}})
		}
		f.Close()
	}
	return cmp.Or(err, s.say(sayReplicas, masterStates(h.group, h.proxy)), s.say(sayIntroductions, h.proxy.Introductions()), s.say(sayScripts, h.proxy.Scripts()))
}

// say sends a message whose payload is JSON.
func (s *successor) say(kind byte, what any) error {
	payload, err := json.Marshal(what)
	if err != nil {
		return err
	}
	return s.line.Send(handover.Frame{Kind: kind, Payload: payload})
}

// descriptor returns the descriptor of a file. Its method Fd would make the socket blocking for
// every process that shares it.
func descriptor(f *os.File) (fd int) {
	if raw, err := f.SyscallConn(); err == nil {
		raw.Control(func(n uintptr) { fd = int(n) })
	}
	return fd
}

// unproven returns the masters, and the replicas for listeners of their own, that this process
// does not serve or where its own login is refused or missing, each with the reason.
func (h house) unproven() map[string]string {
	names, st := make(map[string]string), h.group.Stats()
	for _, m := range st.Masters {
		if !m.View.Serving() {
			names[m.View.Name] = cmp.Or(m.Reason, m.View.Reason)
		} else if m.LoginRefused || !m.View.Proven && h.cfg.Lends(m.View.Name) {
			names[m.View.Name] = m.LastProbe
		}
	}
	for _, v := range st.Deputies {
		if !v.Serving() {
			names[v.Name] = v.Reason
		}
	}
	return names
}

// expect waits for the next message of the successor. Each line of it names a master that the
// successor could not prove, and the reason; it is an error if any of them is not in excused.
func (s *successor) expect(kind byte, excused map[string]string) error {
	f, err := s.line.Receive()
	switch {
	case err != nil:
		return err
	case f.Kind == sayWhy:
		s.line.Receive() // waits for its end: it still writes its log
		return errors.New(string(f.Payload))
	case f.Kind != kind:
		f.Drop()
		return fmt.Errorf("the successor sent an unexpected message (%d instead of %d)", f.Kind, kind)
	}
	for line := range strings.Lines(string(f.Payload)) {
		name, why, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, known := excused[name]; !known {
			return fmt.Errorf("the successor does not find the master %q: %s", name, why)
		}
	}
	return nil
}

// take offers clients to the successor, and reports for each whether it was accepted. The
// successor owns them only after its answer is confirmed: if it was suspended and continues
// later, it finds the line closed, and the clients have continued here. After an error it takes no
// more, and the result is nil.
func (s *successor) take(all []proxy.Client) []bool {
	s.line.Within(exchangeTime)
	taken, err := s.offer(all)
	if err == nil {
		err = s.line.Send(handover.Frame{Kind: sayYours})
	}
	if err != nil {
		if s.lost = err; !errors.Is(err, net.ErrClosed) {
			s.log.Error().Str("reason", err.Error()).Msg("the successor takes no more clients; the others stay with this process")
		}
		s.line.Close()
		return nil
	}
	return taken
}

func (s *successor) offer(all []proxy.Client) (taken []bool, err error) {
	for _, c := range all {
		if err := s.line.Send(handover.Frame{Kind: sayClient, Payload: c.Form, Files: c.Files}); err != nil {
			return nil, err
		}
	}
	for range all {
		answer, err := s.line.Receive()
		if err != nil {
			return nil, err
		}
		taken = append(taken, answer.Kind == sayTaken)
	}
	return taken, nil
}

// giveAway moves clients to the successor, each as soon as possible, until none is left or
// handover.linger has passed. Clients that cannot move are served here meanwhile, and TLS
// connections are relayed.
func (r *reload) giveAway(ctx context.Context, s *successor, gone proxy.Passage) {
	informed := time.After(lookAgain) // the first process knows then who serves, and sends HUP here no more
	defer func() { <-informed; close(r.given) }()
	defer s.line.Close()
	h, told, relaying := r.house, false, false
	lingering, cancel := context.WithTimeout(ctx, time.Duration(h.cfg.Handover.Linger))
	defer cancel()
	for lingering.Err() == nil {
		whole := r.whole() // checked before the pass, so that the pass finds the last arrivals
		for more := true; more && s.lost == nil; {
			// A second may be too short for thousands.
			pass, end := context.WithTimeout(lingering, time.Second)
			now := h.proxy.HandOver(pass, s.take)
			gone.Add(now)
			more = now.Clients > 0 && pass.Err() != nil
			end()
		}
		h.proxy.Leave(h.departed())
		left := h.proxy.Stats()
		if !told {
			told = true
			r.tell(s, gone, left)
		}
		switch {
		case left.Clients > 0 || !whole:
		case left.Relays == 0:
			return
		case !relaying:
			relaying = true
			s.line.Close()
			r.unwatch()
			debug.FreeOSMemory()
		}
		select {
		case <-lingering.Done():
		case <-time.After(lookAgain):
		}
	}
	if ctx.Err() == nil {
		h.proxy.HangUp()
	}
}

// whole reports whether the predecessor of this process has no more clients to hand over.
func (h house) whole() bool {
	select {
	case <-h.adopted:
		return true
	default:
		return false
	}
}

// tell reports to the log and to the successor what the reload meant to the clients.
func (r *reload) tell(s *successor, gone proxy.Passage, left proxy.Stats) {
	r.log.Info().Int("clients", gone.Clients).Str("longest_wait", gone.Longest.Round(time.Microsecond).String()).Int("relays", left.Relays).Int("stay", left.Clients).
		Str("at_most", r.cfg.Handover.Linger.String()).Msg("clients have gone to the successor")
	s.line.Within(exchangeTime)
	_ = s.say(sayAccount, health.Reload{Clients: gone.Clients, Longest: gone.Longest.Seconds(), Stayed: left.Clients}) // take reports a broken line
}

// departed returns the virtual addresses that are not on this machine any more. Clients that
// stayed with this process would never notice, because its routers no longer manage the
// addresses.
func (h house) departed() (gone []netip.Addr) {
	here, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	for _, v := range h.cfg.VIP {
		for _, a := range v.Addresses {
			if !slices.ContainsFunc(here, func(n net.Addr) bool { return strings.HasPrefix(n.String(), a.String()+"/") }) {
				gone = append(gone, a)
			}
		}
	}
	return gone
}
