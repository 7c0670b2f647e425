package main

import (
	"encoding/binary"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// The process that a supervisor has started stays as long as one of its successors lives: a
// container ends with its first process, and a supervisor knows no other. After handing
// everything over, it only forwards signals, and ends when the last successor does.

// processMonitor is what the first process knows about its successors. Any other process knows only
// its own successor, and reports about it to the first.
type processMonitor struct {
	isFirst    bool
	reportPipe *os.File // writing end of a pipe that all processes inherit; the first process creates it when needed

	mu            sync.Mutex
	stopRequested bool           // a signal to end has come from outside
	stopSignal    syscall.Signal // the last signal for all processes, sigDrain or toEnd; 0: none
	servingPID    int            // the process that serves; 0: this one
	running       map[int]chan struct{}
	exitCode      int           // exit code of the newest, once it has ended
	servingExited chan struct{} // closed at that moment
	allExited     chan struct{} // closed when the others have ended, too
}

// reportPipeFD is the descriptor of the pipe in a successor.
const reportPipeFD = 4

// codeServing is reported in place of an exit code by a process that has begun to serve.
const codeServing = -1

// Signals between holdfast processes. Unlike TERM, whose second occurrence has another meaning,
// each may arrive more than once: a supervisor may send TERM to all processes, and the first
// one forwards it, too.
const (
	sigDrain = syscall.SIGUSR1
	sigExit  = syscall.SIGUSR2 // at once
)

// killTimeout is how long a process may take to end at once. One that hangs heeds no signal but KILL.
const killTimeout = 2 * time.Second

func newProcessMonitor(isFirst bool) *processMonitor {
	m := &processMonitor{isFirst: isFirst, running: map[int]chan struct{}{}, servingExited: make(chan struct{}), allExited: make(chan struct{})}
	if !isFirst {
		syscall.CloseOnExec(reportPipeFD)
		m.reportPipe = os.NewFile(reportPipeFD, "shepherd")
	}
	return m
}

// openPipe creates the pipe before the first successor is started.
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
	go m.readReports(r)
	return nil
}

// report tells the first process that another one now serves, or its exit code. The first
// process uses the same pipe for what it sees itself, so that reports stay in order: it knows
// which process serves before the previous one ends.
func (m *processMonitor) report(pid, code int) {
	b := binary.NativeEndian.AppendUint32(nil, uint32(pid))
	m.reportPipe.Write(binary.NativeEndian.AppendUint32(b, uint32(code)))
}

// parseReport reads what report writes.
func parseReport(b []byte) (pid, code int) {
	return int(binary.NativeEndian.Uint32(b)), int(int32(binary.NativeEndian.Uint32(b[4:])))
}

// readReports handles the reports until all processes have ended.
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

// handleReport records which process serves. When that ends, all others must end; note reports whether
// they have.
func (m *processMonitor) handleReport(pid, code int) (allExited bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case code == codeServing:
		m.servingPID = pid
		syscall.Kill(pid, m.stopSignal) // the process was not known when the order was given
	case pid == m.servingPID:
		m.servingPID, m.exitCode = 0, code
		close(m.servingExited)
		m.signalAll(sigDrain)
	}
	select {
	case <-m.servingExited:
		return len(m.running) == 0
	default:
		return false
	}
}

// watch watches a process. The returned channel is closed when the process has ended.
func (m *processMonitor) watch(pid int) (exited <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.running[pid] == nil {
		m.running[pid] = make(chan struct{})
		go m.reportExit(pid)
	}
	return m.running[pid]
}

// reportExit waits for a process to end, and reports its exit code.
func (m *processMonitor) reportExit(pid int) {
	code := waitExitCode(pid)
	m.mu.Lock()
	close(m.running[pid])
	delete(m.running, pid)
	m.mu.Unlock()
	m.report(pid, code)
}

// waitExitCode returns the exit code of a process once it has ended. A process becomes a child of
// this one when its own predecessor has ended; before that, the predecessor reports the code.
func waitExitCode(pid int) int {
	var status syscall.WaitStatus
	for {
		switch got, err := syscall.Wait4(pid, &status, 0, nil); {
		case got == pid && status.Signaled():
			return 128 + int(status.Signal())
		case got == pid:
			return status.ExitStatus()
		case err == syscall.ECHILD && syscall.Kill(pid, 0) == syscall.ESRCH:
			time.Sleep(pollInterval) // the predecessor's report may be on its way
			return exitFailure
		case err != syscall.EINTR:
			time.Sleep(pollInterval)
		}
	}
}

// signalAll sends s to all known processes.
func (m *processMonitor) signalAll(s syscall.Signal) {
	for pid := range m.running {
		syscall.Kill(pid, s)
	}
}

// forwardSignal forwards a signal and returns its meaning: HUP, for the process that serves, or sigDrain
// or toEnd, for all.
func (m *processMonitor) forwardSignal(s os.Signal) (forwarded syscall.Signal) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s == syscall.SIGHUP {
		for pid := range m.running {
			if pid == m.servingPID || m.servingPID == 0 { // there is only one successor that this process knows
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
	m.signalAll(m.stopSignal)
	if m.stopSignal == sigExit {
		time.AfterFunc(killTimeout, m.killAll)
	}
	return m.stopSignal
}

// killAll ends all other processes.
func (m *processMonitor) killAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.signalAll(syscall.SIGKILL)
}

// waitForSuccessors is called when a process has handed everything over. The first process waits for the
// others and returns the exit code of the last one that served.
func (m *processMonitor) waitForSuccessors(signals <-chan os.Signal) int {
	if !m.isFirst {
		return exitOK
	}
	for {
		select {
		case s := <-signals:
			m.forwardSignal(s)
		case <-m.allExited:
			return m.exitCode
		}
	}
}
