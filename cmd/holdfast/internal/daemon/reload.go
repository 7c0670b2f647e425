package daemon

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
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/handover"
	"holdfast/health"
	"holdfast/internal/localaddr"
	"holdfast/proxy"
)

// reloadStatus records the result of the last reload, for /status.
type reloadStatus struct {
	mu     sync.Mutex
	status health.Reload
}

func (s *reloadStatus) get() health.Reload {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

func (s *reloadStatus) recordFailure(startedAt time.Time, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.Began, s.status.Failed, s.status.Fault = startedAt, time.Now(), reason
}

func (s *reloadStatus) recordSuccess(summary []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if json.Unmarshal(summary, &s.status) == nil {
		s.status.TookOver = time.Now()
	}
}

// startResult is the result of starting a successor. If err is nil, the successor is serving.
type startResult struct {
	successor  *successor
	handedOver proxy.HandoverResult // statistics of the first batch of clients
	err        error
}

// startReload handles SIGHUP. A draining process does not reload.
func (lc *lifecycle) startReload() {
	switch {
	case lc.replaced:
		lc.monitor.forwardSignal(syscall.SIGHUP)
	case lc.vipCtx.Err() != nil:
		lc.recordFailedReload(time.Now(), "this process is draining")
		lc.log.Warn().Msg("reload refused: this process is draining")
	case lc.cancelStart != nil:
		lc.reloadPending = true
	default:
		ctx, cancel := context.WithCancel(lc.vipCtx)
		lc.cancelStart, lc.startedAt = cancel, time.Now()
		lc.log.Info().Str("program", executable).Msg("reloading: starting a new process")
		notifyReload()
		endOverlap := lc.proxy.BeginOverlap()
		go func() {
			s, handedOver, err := lc.startSuccessor(ctx)
			if err != nil {
				endOverlap()
			}
			lc.startResults <- startResult{s, handedOver, err}
		}()
	}
}

// handleStartResult applies the result of starting a successor. If the successor is serving, it
// starts handing over the clients.
func (lc *lifecycle) handleStartResult(result startResult) {
	lc.cancelStart()
	lc.cancelStart, lc.replaced = nil, result.err == nil
	if !lc.replaced {
		sdNotify("READY=1") // the successor would have sent this
		lc.recordFailedReload(lc.startedAt, result.err.Error())
		lc.log.Error().Str("reason", result.err.Error()).Msg("reload failed; this process is still serving")
		return
	}
	lc.log.Info().Int("pid", result.successor.process.Pid).Msg("the new process is serving; handing over clients")
	lc.proxy.StopAccepting()
	lc.stopServices()
	lc.successorExited = lc.monitor.servingExited
	lc.background.Go(func() { lc.handOverClients(lc.vipCtx, result.successor, result.handedOver) })
}

// successor is a process that will replace this one.
type successor struct {
	conn    *handover.Line
	process *os.Process
	exited  <-chan struct{}
	log     zerolog.Logger
	err     error // why it accepts no more clients; nil while it does
}

// executable is the path that this process was started from. The file may have been replaced by
// another version since.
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

// spawnSuccessor starts the new process. Apart from stdout, stderr and whatever this process
// inherited, the only open files it gets are the handover connection and the report pipe.
func (srv *server) spawnSuccessor() (*successor, error) {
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
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // this process forwards terminal signals itself
	if err := cmd.Start(); err != nil {
		conn.Close()
		return nil, err
	}
	return &successor{conn: conn, process: cmd.Process, exited: monitor.watch(cmd.Process.Pid), log: srv.log}, nil
}

// startSuccessor starts a successor and returns once it is serving and has survived the first batch
// of clients. After an error, including the cancellation of ctx, the successor has been killed and
// this process keeps serving.
func (srv *server) startSuccessor(ctx context.Context) (s *successor, handedOver proxy.HandoverResult, err error) {
	s, err = srv.spawnSuccessor()
	if err != nil {
		return nil, handedOver, fmt.Errorf("cannot start the new process: %w", err)
	}
	stopCancelHook := context.AfterFunc(ctx, func() { s.conn.Close() })
	s.conn.SetTimeout(StartTimeout)
	stats := srv.group.Stats() // one snapshot, so that whatever the successor does not wait for is allowed
	err = s.sendState(srv, srv.masterStates(stats))
	if err == nil {
		err = s.expect(msgReady, srv.addRefusedClientLogins(ctx, stats, unverifiedMasters(srv.cfg, stats)))
	}
	var allowSwitchovers func()
	if err == nil {
		allowSwitchovers, err = srv.group.BlockSwitchovers()
	}
	routersPaused := err == nil
	if routersPaused {
		srv.migrator.Pause() // never resumed once the successor owns the routers
		s.conn.SetTimeout(ReplyTimeout)
		owned := srv.routers.Pause()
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
		err = errors.New("timed out waiting for the new process")
	case errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE):
		err = errors.New("the new process exited; see the log for the reason")
	}
	s.kill()
	if routersPaused {
		srv.routers.Resume()
		srv.migrator.Resume()
		allowSwitchovers()
	}
	return nil, handedOver, err
}

// handOverFirstBatch hands one batch of clients to the successor as a trial, and then sends
// commitAll. If the successor crashes or hangs on this batch, the reload fails and at most these
// clients are lost.
func (s *successor) handOverFirstBatch(ctx context.Context, p *proxy.Proxy) (handedOver proxy.HandoverResult, err error) {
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
	s.conn.SetTimeout(ReplyTimeout)
	return handedOver, s.conn.Send(handover.Frame{Kind: msgCommit, Payload: []byte(commitAll)})
}

// kill kills the successor and waits for it to exit, so that it no longer owns any virtual address.
func (s *successor) kill() {
	s.process.Kill()
	s.conn.Close()
	select {
	case <-s.exited:
	case <-time.After(ReplyTimeout):
	}
}

// sendState sends the listening sockets and the state that a successor needs before it can serve.
func (s *successor) sendState(srv *server, masters map[string]masterState) error {
	sockets := srv.proxy.ListenerFiles()
	if f := srv.health.ListenerFile(); f != nil {
		sockets[healthSocketPrefix+srv.cfg.Health.Address] = f
	}
	var err error
	if f := srv.ensureNetworksFile(); f != nil {
		err = s.conn.Send(handover.Frame{Kind: msgSocket, Payload: []byte(networksFileName), Files: []int{rawFD(f)}})
	}
	for address, f := range sockets {
		if err == nil {
			err = s.conn.Send(handover.Frame{Kind: msgSocket, Payload: []byte(address), Files: []int{rawFD(f)}})
		}
		f.Close()
	}
	return cmp.Or(err, s.sendJSON(msgMasterStates, masters), s.sendJSON(msgServerInfos, srv.proxy.ServerInfos()), s.sendJSON(msgScripts, scriptsForOldRelease(srv.proxy.Scripts())))
}

// sendJSON sends a message with a JSON payload.
func (s *successor) sendJSON(kind byte, v any) error {
	payload, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.conn.Send(handover.Frame{Kind: kind, Payload: payload})
}

// rawFD returns the descriptor of f. Calling f.Fd would put the socket into blocking mode for every
// process that shares it.
func rawFD(f *os.File) (fd int) {
	if raw, err := f.SyscallConn(); err == nil {
		raw.Control(func(n uintptr) { fd = int(n) })
	}
	return fd
}

// expect receives the successor's next message, which must be of the given kind. Each line of the
// payload names an unverified master and the reason. It is an error if such a master is not in
// allowed.
func (s *successor) expect(kind byte, allowed map[string]string) error {
	f, err := s.conn.Receive()
	switch {
	case err != nil:
		return err
	case f.Kind == msgFailure:
		s.conn.Receive() // wait for it to exit, so that it can flush its log
		return errors.New(string(f.Payload))
	case f.Kind != kind:
		f.Drop()
		return fmt.Errorf("the new process sent an unexpected message (type %d instead of %d)", f.Kind, kind)
	}
	for line := range strings.Lines(string(f.Payload)) {
		name, reason, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, ok := allowed[name]; !ok {
			return fmt.Errorf("the new process cannot serve master %q: %s", name, reason)
		}
	}
	return nil
}

// transferClients offers clients to the successor and reports which ones it accepted. The successor
// owns them only after msgCommit. If it stalls and wakes up later, it finds the connection closed,
// and the clients have stayed with this process. After an error the result is nil and no more
// clients are transferred.
func (s *successor) transferClients(clients []proxy.Client) []bool {
	s.conn.SetTimeout(ReplyTimeout)
	accepted, err := s.offerClients(clients)
	if err == nil {
		err = s.conn.Send(handover.Frame{Kind: msgCommit})
	}
	if err != nil {
		if s.err = err; !errors.Is(err, net.ErrClosed) {
			s.log.Error().Str("reason", err.Error()).Msg("the new process stopped taking over clients; the remaining clients stay with this process")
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

// handOverClients hands each client to the successor as soon as possible, until none is left or
// handover.linger expires. Meanwhile this process serves the clients that cannot be handed over,
// and relays TLS connections.
func (lc *lifecycle) handOverClients(ctx context.Context, s *successor, handedOver proxy.HandoverResult) {
	monitorInformed := time.After(pollInterval) // time for the first process to learn that SIGHUP now goes to the successor
	defer func() { <-monitorInformed; close(lc.handoverDone) }()
	reported, relaying := false, false
	lingerCtx, cancel := context.WithTimeout(ctx, time.Duration(lc.cfg.Handover.Linger))
	defer cancel()
	// The first round and its summary do not depend on handover.linger, which may be 0.
	for roundCtx := ctx; roundCtx.Err() == nil; roundCtx = lingerCtx {
		adoptionFinished := !lc.adopting.Load() // checked first, so that this pass includes the last adopted clients
		for needsAnotherPass := true; needsAnotherPass && s.err == nil; {
			// With thousands of clients, a single one-second pass may not be enough.
			passCtx, cancelPass := context.WithTimeout(roundCtx, time.Second)
			batch := lc.proxy.HandOver(passCtx, s.transferClients)
			handedOver.Add(batch)
			needsAnotherPass = batch.Clients > 0 && passCtx.Err() != nil
			cancelPass()
		}
		lc.proxy.CloseClientsAt(lc.missingVIPs())
		lc.proxy.ApplyNetworks(readNetworks(lc.networksFile.Load()))
		remaining := lc.proxy.Stats()
		if !reported {
			reported = true
			lc.reportSummary(s, handedOver, remaining)
		}
		switch {
		case remaining.Clients > 0 || !adoptionFinished:
		case remaining.Relays == 0:
			s.conn.Close()
			return
		case !relaying:
			relaying = true
			s.conn.Close()
			lc.stopSentinels()
			debug.FreeOSMemory()
		}
		await(lingerCtx, time.After(pollInterval))
	}
	// The open connection tells the successor that this process can still acknowledge writes.
	lc.background.Go(func() { <-lc.drained; s.conn.Close() })
	if ctx.Err() == nil {
		lc.proxy.CloseRelays()
	}
}

// reportSummary logs the handover statistics and sends them to the successor.
func (lc *lifecycle) reportSummary(s *successor, handedOver proxy.HandoverResult, remaining proxy.Stats) {
	// Clients of a Sentinel endpoint are about to be closed, and those that are still being set up
	// are handed over afterwards.
	stayed := 0
	for _, l := range remaining.Listeners {
		if l.Role != config.RoleSentinel {
			stayed += l.Clients
		}
	}
	lc.log.Info().Int("clients", handedOver.Clients).Dur("longest_wait_ms", handedOver.Longest).
		Str("longest_wait", handedOver.Longest.Round(time.Microsecond).String()).Int("relays", remaining.Relays).Int("stay", stayed).
		Dur("linger_ms", time.Duration(lc.cfg.Handover.Linger)).Str("at_most", lc.cfg.Handover.Linger.String()).Msg("handed over clients to the new process")
	s.conn.SetTimeout(ReplyTimeout)
	status := health.Reload{Clients: handedOver.Clients, Longest: handedOver.Longest.Seconds(), Stayed: stayed}
	_ = s.sendJSON(msgSummary, handoverSummary{Reload: status, Scripts: lc.proxy.ExportScripts(true), Past: lc.exportPast()}) // transferClients reports a broken connection
}

// missingVIPs returns the virtual addresses that are no longer on this machine. Clients that stayed
// with this process must be closed explicitly when their address moves, because the routers now
// belong to the successor.
func (srv *server) missingVIPs() (missing []netip.Addr) {
	localAddrs := localaddr.Read()
	if len(localAddrs) == 0 { // unknown
		return nil
	}
	for _, v := range srv.cfg.VIP {
		for _, a := range v.Addresses {
			if !localAddrs.Assigned(a) {
				missing = append(missing, a)
			}
		}
	}
	return missing
}
