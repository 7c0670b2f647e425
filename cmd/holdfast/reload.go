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
// change, because the two may be of different versions. The successor sends msgReady or msgFailure,
// msgServing and an answer for each client; the predecessor sends the others.
const (
	msgSocket         byte = 1 // a listening socket, named by its configured address
	msgScripts        byte = 2 // the scripts of the clients, by master
	msgReady          byte = 3 // names the masters that are not proven, with the reasons
	msgTakeOver       byte = 4 // names the virtual routers that the successor owns from now on
	msgServing        byte = 5
	msgClient         byte = 6
	msgClientAccepted byte = 7
	msgClientRefused  byte = 8
	msgCommit         byte = 9  // confirms the clients that the successor has accepted; with a payload, all the rest: it serves alone from now on
	msgSummary        byte = 10 // what the reload meant to the clients, once most have moved
	// Before msgScripts, by master:
	msgMasterStates byte = 11 // a masterState: the replica that serves clients, the lineage, open cursors
	msgServerInfos  byte = 12 // what the masters have said of themselves
	// Instead of msgReady:
	msgFailure byte = 13 // why the successor ends
)

// formatRouters returns the payload of msgTakeOver.
func formatRouters(names []string) []byte { return []byte(strings.Join(names, "\n")) }

// parseRouters reads the payload of msgTakeOver.
func parseRouters(payload []byte) []string { return strings.Split(string(payload), "\n") }

// formatUnverified returns the payload of msgReady, which successor.expect reads.
func formatUnverified(reasons map[string]string) (payload []byte) {
	for name, reason := range reasons {
		payload = fmt.Appendln(payload, name, legible.Line(reason))
	}
	return payload
}

// commitAll is the payload of the msgCommit after which the successor serves alone.
const commitAll = "all"

// healthSocketPrefix is the prefix for the address of the health server, among those of the listeners.
const healthSocketPrefix = "health "

const (
	// predecessorFD is the descriptor of the line to the predecessor. The environment variable
	// says that there is one.
	predecessorFD   = 3
	successorEnvVar = "HOLDFAST_SUCCESSOR"
	pollInterval    = 100 * time.Millisecond
)

// Variables, because tests shorten them.
var (
	startTimeout = 30 * time.Second // for a successor to be ready
	replyTimeout = 5 * time.Second  // for any answer after that
)

// reloader is the state of this process' handover to a successor. It belongs to house.run.
type reloader struct {
	server
	cancelStart   context.CancelFunc // cancels the start of a successor; nil: none is being started
	startedAt     time.Time          // when the start of the last successor began
	reloadPending bool               // HUP has come meanwhile: that successor may have read the configuration too early
	replaced      bool               // a successor serves
	startResults  chan startResult
	handoverDone  chan struct{}      // closed when no client is left here
	stopSentinels context.CancelFunc // stops watching the Sentinels
}

// reloadStatus describes the last reload.
type reloadStatus struct {
	mu     sync.Mutex
	status health.Reload
}

func (l *reloadStatus) get() health.Reload {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status
}

func (l *reloadStatus) recordFailure(startedAt time.Time, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.status.Began, l.status.Failed, l.status.Fault = startedAt, time.Now(), reason
}

func (l *reloadStatus) recordSuccess(summary []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if json.Unmarshal(summary, &l.status) == nil {
		l.status.TookOver = time.Now()
	}
}

// startResult is the result of starting a successor. Without an error, the successor serves.
type startResult struct {
	successor  *successor
	handedOver proxy.Passage // the first clients
	err        error
}

// startReload handles HUP. A process that is draining has nothing to hand over.
func (r *reloader) startReload(vipCtx context.Context) {
	switch {
	case r.replaced:
		r.monitor.forwardSignal(syscall.SIGHUP)
	case vipCtx.Err() != nil:
		r.lastReload.recordFailure(time.Now(), "this process drains")
		r.log.Warn().Msg("no successor is started: this process drains")
	case r.cancelStart != nil:
		r.reloadPending = true
	default:
		ctx, cancel := context.WithCancel(vipCtx)
		r.cancelStart, r.startedAt = cancel, time.Now()
		r.log.Info().Str("program", executable).Msg("a successor is started")
		notifyReload()
		go func() {
			s, handedOver, err := r.startSuccessor(ctx)
			r.startResults <- startResult{s, handedOver, err}
		}()
	}
}

// recordStartResult applies the outcome, and reports whether a successor serves.
func (r *reloader) recordStartResult(result startResult) bool {
	r.cancelStart()
	r.cancelStart = nil
	if r.replaced = result.err == nil; r.replaced {
		r.log.Info().Int("pid", result.successor.process.Pid).Msg("a successor serves and takes over the clients")
		r.proxy.Shut()
	} else {
		sdNotify("READY=1") // in place of the successor
		reason := result.err.Error()
		r.lastReload.recordFailure(r.startedAt, reason)
		r.log.Error().Str("reason", reason).Msg("the reload failed; this process continues to serve")
	}
	return r.replaced
}

// successor is a process that will replace this one.
type successor struct {
	conn    *handover.Line
	process *os.Process
	exited  <-chan struct{}
	log     zerolog.Logger
	err     error // why it takes no more clients; nil: it does
}

// executable is the path that this process was started from. The file there may now be another
// version.
var executable = findExecutable()

func findExecutable() string {
	path, err := exec.LookPath(os.Args[0])
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		path, _ = os.Executable()
	}
	return path
}

// spawnSuccessor starts a successor. It inherits what this process has inherited, the line and the pipe
// of the shepherd, but no other open file.
func (srv server) spawnSuccessor() (*successor, error) {
	monitor := srv.monitor
	if err := monitor.openPipe(); err != nil {
		return nil, err
	}
	conn, childEnd, err := handover.Pair()
	if err != nil {
		return nil, err
	}
	defer childEnd.Close()
	cmd := exec.Command(executable, os.Args[1:]...)
	cmd.Env = append(os.Environ(), successorEnvVar+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.ExtraFiles = []*os.File{childEnd, monitor.reportPipe}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // this process forwards the signals of a terminal
	if err := cmd.Start(); err != nil {
		conn.Close()
		return nil, err
	}
	return &successor{conn: conn, process: cmd.Process, exited: monitor.watch(cmd.Process.Pid), log: srv.log}, nil
}

// startSuccessor starts a successor and returns when that has proven itself. If it returns an error, for
// instance because ctx ended, the successor has ended and this process serves as before.
func (srv server) startSuccessor(ctx context.Context) (s *successor, handedOver proxy.Passage, err error) {
	s, err = srv.spawnSuccessor()
	if err != nil {
		return nil, handedOver, fmt.Errorf("the successor cannot be started: %w", err)
	}
	stopCancelHook := context.AfterFunc(ctx, func() { s.conn.Close() })
	s.conn.Within(startTimeout)
	err = s.sendState(srv)
	if err == nil {
		err = s.expect(msgReady, srv.unverifiedMasters())
	}
	var allowSwitchovers func()
	if err == nil {
		allowSwitchovers, err = srv.group.BarSwitchovers()
	}
	ceded := err == nil
	if ceded {
		srv.migrator.migrationMu.Lock()
		s.conn.Within(replyTimeout)
		owned := srv.routers.Cede()
		err = s.conn.Send(handover.Frame{Kind: msgTakeOver, Payload: formatRouters(owned)})
		if err == nil {
			err = s.expect(msgServing, nil)
		}
	}
	if !stopCancelHook() {
		err = errors.New("the reload was cancelled")
	}
	if err == nil {
		handedOver, err = s.handOverFirstBatch(ctx, srv.proxy)
	}
	if err == nil {
		srv.monitor.report(s.process.Pid, codeServing)
		return s, handedOver, nil
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errors.New("the successor takes too long")
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		err = errors.New("the successor has ended; its log messages before this one say why")
	}
	s.kill()
	if ceded {
		srv.routers.Resume()
		srv.migrator.migrationMu.Unlock()
		allowSwitchovers()
	}
	return nil, handedOver, err
}

// handOverFirstBatch gives the successor its first clients, and leaves the rest to it unless it ends or hangs over
// them: then only they are lost.
func (s *successor) handOverFirstBatch(ctx context.Context, p *proxy.Proxy) (handedOver proxy.Passage, err error) {
	batchCtx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	handedOver = p.HandOver(batchCtx, func(clients []proxy.Client) []bool {
		cancel()
		return s.transferClients(clients)
	})
	select {
	case <-s.exited:
		return handedOver, io.EOF
	case <-time.After(pollInterval):
	case <-ctx.Done():
	}
	if s.err != nil {
		return handedOver, s.err
	}
	s.conn.Within(replyTimeout)
	return handedOver, s.conn.Send(handover.Frame{Kind: msgCommit, Payload: []byte(commitAll)})
}

// kill stops the successor and returns when it owns nothing any more, in particular no virtual
// address.
func (s *successor) kill() {
	s.process.Kill()
	s.conn.Close()
	select {
	case <-s.exited:
	case <-time.After(replyTimeout):
	}
}

// sendState gives a successor what it needs before it can serve.
func (s *successor) sendState(srv server) error {
	sockets := srv.proxy.Listening()
	if f := srv.health.Listening(); f != nil {
		sockets[healthSocketPrefix+srv.cfg.Health.Address] = f
	}
	var err error
	for address, f := range sockets {
		if err == nil {
			err = s.conn.Send(handover.Frame{Kind: msgSocket, Payload: []byte(address), Files: []int{rawFD(f)}})
		}
		f.Close()
	}
	return cmp.Or(err, s.sendJSON(msgMasterStates, masterStates(srv.group, srv.proxy)), s.sendJSON(msgServerInfos, srv.proxy.Introductions()), s.sendJSON(msgScripts, srv.proxy.Scripts()))
}

// sendJSON sends a message whose payload is JSON.
func (s *successor) sendJSON(kind byte, payloadValue any) error {
	payload, err := json.Marshal(payloadValue)
	if err != nil {
		return err
	}
	return s.conn.Send(handover.Frame{Kind: kind, Payload: payload})
}

// rawFD returns the descriptor of a file. Its method Fd would make the socket blocking for
// every process that shares it.
func rawFD(f *os.File) (fd int) {
	if raw, err := f.SyscallConn(); err == nil {
		raw.Control(func(n uintptr) { fd = int(n) })
	}
	return fd
}

// unverifiedMasters returns the masters, and the replicas for listeners of their own, that this process
// does not serve or where its own login is refused or missing, each with the reason.
func (srv server) unverifiedMasters() map[string]string {
	names, st := make(map[string]string), srv.group.Stats()
	for _, m := range st.Masters {
		if !m.View.Serving() {
			names[m.View.Name] = cmp.Or(m.Reason, m.View.Reason)
		} else if m.LoginRefused || !m.View.Proven && srv.cfg.Lends(m.View.Name) {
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
func (s *successor) expect(kind byte, allowed map[string]string) error {
	f, err := s.conn.Receive()
	switch {
	case err != nil:
		return err
	case f.Kind == msgFailure:
		s.conn.Receive() // waits for its end: it still writes its log
		return errors.New(string(f.Payload))
	case f.Kind != kind:
		f.Drop()
		return fmt.Errorf("the successor sent an unexpected message (%d instead of %d)", f.Kind, kind)
	}
	for line := range strings.Lines(string(f.Payload)) {
		name, reason, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, ok := allowed[name]; !ok {
			return fmt.Errorf("the successor does not find the master %q: %s", name, reason)
		}
	}
	return nil
}

// transferClients offers clients to the successor, and reports for each whether it was accepted. The
// successor owns them only after its answer is confirmed: if it was suspended and continues
// later, it finds the line closed, and the clients have continued here. After an error it takes no
// more, and the result is nil.
func (s *successor) transferClients(clients []proxy.Client) []bool {
	s.conn.Within(replyTimeout)
	accepted, err := s.offerClients(clients)
	if err == nil {
		err = s.conn.Send(handover.Frame{Kind: msgCommit})
	}
	if err != nil {
		if s.err = err; !errors.Is(err, net.ErrClosed) {
			s.log.Error().Str("reason", err.Error()).Msg("the successor takes no more clients; the others stay with this process")
		}
		s.conn.Close()
		return nil
	}
	return accepted
}

func (s *successor) offerClients(clients []proxy.Client) (accepted []bool, err error) {
	for _, c := range clients {
		if err := s.conn.Send(handover.Frame{Kind: msgClient, Payload: c.Form, Files: c.Files}); err != nil {
			return nil, err
		}
	}
	for range clients {
		reply, err := s.conn.Receive()
		if err != nil {
			return nil, err
		}
		accepted = append(accepted, reply.Kind == msgClientAccepted)
	}
	return accepted, nil
}

// handOverClients moves clients to the successor, each as soon as possible, until none is left or
// handover.linger has passed. Clients that cannot move are served here meanwhile, and TLS
// connections are relayed.
func (r *reloader) handOverClients(ctx context.Context, s *successor, handedOver proxy.Passage) {
	monitorInformed := time.After(pollInterval) // the first process knows then who serves, and sends HUP here no more
	defer func() { <-monitorInformed; close(r.handoverDone) }()
	defer s.conn.Close()
	srv, reported, relaying := r.server, false, false
	lingerCtx, cancel := context.WithTimeout(ctx, time.Duration(srv.cfg.Handover.Linger))
	defer cancel()
	for lingerCtx.Err() == nil {
		adoptionFinished := r.adoptionFinished() // checked before the pass, so that the pass finds the last arrivals
		for again := true; again && s.err == nil; {
			// A second may be too short for thousands.
			passCtx, cancelPass := context.WithTimeout(lingerCtx, time.Second)
			batch := srv.proxy.HandOver(passCtx, s.transferClients)
			handedOver.Add(batch)
			again = batch.Clients > 0 && passCtx.Err() != nil
			cancelPass()
		}
		srv.proxy.Leave(srv.missingVIPs())
		remaining := srv.proxy.Stats()
		if !reported {
			reported = true
			r.reportSummary(s, handedOver, remaining)
		}
		switch {
		case remaining.Clients > 0 || !adoptionFinished:
		case remaining.Relays == 0:
			return
		case !relaying:
			relaying = true
			s.conn.Close()
			r.stopSentinels()
			debug.FreeOSMemory()
		}
		select {
		case <-lingerCtx.Done():
		case <-time.After(pollInterval):
		}
	}
	if ctx.Err() == nil {
		srv.proxy.HangUp()
	}
}

// adoptionFinished reports whether the predecessor of this process has no more clients to hand over.
func (srv server) adoptionFinished() bool {
	select {
	case <-srv.adoptionDone:
		return true
	default:
		return false
	}
}

// reportSummary reports to the log and to the successor what the reload meant to the clients.
func (r *reloader) reportSummary(s *successor, handedOver proxy.Passage, remaining proxy.Stats) {
	r.log.Info().Int("clients", handedOver.Clients).Str("longest_wait", handedOver.Longest.Round(time.Microsecond).String()).Int("relays", remaining.Relays).Int("stay", remaining.Clients).
		Str("at_most", r.cfg.Handover.Linger.String()).Msg("clients have gone to the successor")
	s.conn.Within(replyTimeout)
	_ = s.sendJSON(msgSummary, health.Reload{Clients: handedOver.Clients, Longest: handedOver.Longest.Seconds(), Stayed: remaining.Clients}) // take reports a broken line
}

// missingVIPs returns the virtual addresses that are not on this machine any more. Clients that
// stayed with this process would never notice, because its routers no longer manage the
// addresses.
func (srv server) missingVIPs() (missing []netip.Addr) {
	localAddrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	for _, v := range srv.cfg.VIP {
		for _, a := range v.Addresses {
			if !slices.ContainsFunc(localAddrs, func(n net.Addr) bool { return strings.HasPrefix(n.String(), a.String()+"/") }) {
				missing = append(missing, a)
			}
		}
	}
	return missing
}
