package daemon

import (
	"encoding/binary"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// The first process, which the supervisor started, stays alive as long as any successor does: a
// container stops when its first process exits, and a supervisor tracks only that process. After
// the handover it only forwards signals, and it exits with the last successor.

// processMonitor tracks successor processes. In the first process it tracks all of them. In any
// other process it tracks only the direct successor, and sends reports to the first process.
type processMonitor struct {
	isFirst    bool
	reportPipe *os.File // write end of a pipe that all processes inherit; created on the first reload

	mu            sync.Mutex
	stopRequested bool           // an external stop signal has arrived
	stopSignal    syscall.Signal // the last signal sent to all processes: sigDrain, sigExit, or 0 for none
	servingPID    int            // the successor that is serving, or 0 if none is; set only in the first process
	running       map[int]chan struct{}
	exitCode      int           // exit code of the serving process, once it has exited
	servingExited chan struct{} // closed when the serving process has exited
	allExited     chan struct{} // closed when all other successors have exited too
}

// reportPipeFD is the descriptor of the report pipe in a successor.
const reportPipeFD = 4

// codeServing is reported instead of an exit code for a process that has started serving.
const codeServing = -1

// Signals between holdfast processes. Unlike SIGTERM, where a second one forces an exit, they are
// idempotent. This matters because a supervisor may send SIGTERM to all processes while the first
// process forwards it too. See signals.go for their meaning when an operator sends them.
const (
	sigDrain = syscall.SIGUSR1
	sigExit  = syscall.SIGUSR2 // exit without draining
)

// killTimeout is how long a process may take to exit after sigExit. A hung process reacts only to
// SIGKILL.
const killTimeout = 2 * time.Second

func newProcessMonitor(isFirst bool) *processMonitor {
	m := &processMonitor{isFirst: isFirst, running: map[int]chan struct{}{}, servingExited: make(chan struct{}), allExited: make(chan struct{})}
	if !isFirst {
		syscall.CloseOnExec(reportPipeFD)
		m.reportPipe = os.NewFile(reportPipeFD, "report pipe")
	}
	return m
}

// openPipe creates the report pipe before the first successor is started.
func (m *processMonitor) openPipe() error {
	if m.reportPipe != nil {
		return nil
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	becomeSubreaper()
	m.reportPipe = w
	m.setStopSent(false)
	go m.readReports(r)
	return nil
}

// report sends the first process the exit code of a process, or codeServing. The first process
// sends its own observations through the same pipe, so that reports stay ordered: it learns of the
// new serving process before the old one exits.
func (m *processMonitor) report(pid, code int) {
	b := binary.NativeEndian.AppendUint32(nil, uint32(pid))
	m.reportPipe.Write(binary.NativeEndian.AppendUint32(b, uint32(code)))
}

// parseReport decodes a message written by report.
func parseReport(b []byte) (pid, code int) {
	return int(binary.NativeEndian.Uint32(b)), int(int32(binary.NativeEndian.Uint32(b[4:])))
}

// readReports handles reports until all successors have exited.
func (m *processMonitor) readReports(r *os.File) {
	defer r.Close()
	var b [8]byte
	for {
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return
		}
		pid, code := parseReport(b[:])
		if code == codeServing {
			m.watch(pid)
		}
		if m.handleReport(pid, code) {
			close(m.allExited)
			return
		}
	}
}

// handleReport records which process is serving. When that process exits, it tells all others to
// drain. It reports whether all of them have exited.
func (m *processMonitor) handleReport(pid, code int) (allExited bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case code == codeServing:
		m.servingPID = pid
		syscall.Kill(pid, m.stopSignal) // deliver any stop signal sent before this process was known
	case pid == m.servingPID:
		m.servingPID, m.exitCode = 0, code
		close(m.servingExited)
		m.setStopSent(true)
		m.signalAll(sigDrain)
	}
	select {
	case <-m.servingExited:
		return len(m.running) == 0
	default:
		return false
	}
}

// watch starts tracking a process. The returned channel is closed when the process exits.
func (m *processMonitor) watch(pid int) (exited <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running[pid] == nil {
		m.running[pid] = make(chan struct{})
		go m.reportExit(pid)
	}
	return m.running[pid]
}

// reportExit waits for a process to exit and reports its exit code.
func (m *processMonitor) reportExit(pid int) {
	code := waitExitCode(pid)
	m.mu.Lock()
	close(m.running[pid])
	delete(m.running, pid)
	m.mu.Unlock()
	m.report(pid, code)
}

// waitExitCode waits for a process to exit and returns its exit code. A process becomes a child of
// this one only when its own predecessor has exited; until then, that predecessor reports the code.
func waitExitCode(pid int) int {
	var status syscall.WaitStatus
	for {
		switch got, err := syscall.Wait4(pid, &status, 0, nil); {
		case got == pid && status.Signaled():
			return 128 + int(status.Signal())
		case got == pid:
			return status.ExitStatus()
		case err == syscall.ECHILD && syscall.Kill(pid, 0) == syscall.ESRCH:
			time.Sleep(pollInterval) // give the predecessor's report time to arrive
			return exitFailure
		case err != syscall.EINTR:
			time.Sleep(pollInterval)
		}
	}
}

// signalAll sends s to all tracked processes.
func (m *processMonitor) signalAll(s syscall.Signal) {
	for pid := range m.running {
		syscall.Kill(pid, s)
	}
}

// forwardSignal forwards a signal and returns the signal that it sent: SIGHUP to the serving
// process, or sigDrain or sigExit to all processes.
func (m *processMonitor) forwardSignal(s os.Signal) (forwarded syscall.Signal) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s == syscall.SIGHUP {
		for pid := range m.running {
			if pid == m.servingPID || m.servingPID == 0 { // with servingPID 0, only the direct successor is tracked
				syscall.Kill(pid, syscall.SIGHUP)
			}
		}
		return syscall.SIGHUP
	}
	m.stopSignal = sigExit
	if s == sigDrain || s != sigExit && !m.stopRequested {
		m.stopSignal = sigDrain
	}
	m.stopRequested = m.stopRequested || s != sigDrain
	m.setStopSent(true)
	m.signalAll(m.stopSignal)
	if m.stopSignal == sigExit {
		time.AfterFunc(killTimeout, m.killAll)
	}
	return m.stopSignal
}

// killAll sends SIGKILL to all tracked processes.
func (m *processMonitor) killAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.signalAll(syscall.SIGKILL)
}
