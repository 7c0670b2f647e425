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

// shepherd is what the first process knows about its successors. Any other process knows only
// its own successor, and reports about it to the first.
type shepherd struct {
	first bool
	tell  *os.File // writing end of a pipe that all processes inherit; the first process creates it when needed

	mu     sync.Mutex
	told   bool           // a signal to end has come from outside
	order  syscall.Signal // the last signal for all processes, toDrain or toEnd; 0: none
	newest int            // the process that serves; 0: this one
	alive  map[int]chan struct{}
	code   int           // exit code of the newest, once it has ended
	fallen chan struct{} // closed at that moment
	over   chan struct{} // closed when the others have ended, too
}

// shepherdFD is the descriptor of the pipe in a successor.
const shepherdFD = 4

// serves is reported in place of an exit code by a process that has begun to serve.
const serves = -1

// Signals between holdfast processes. Unlike TERM, whose second occurrence has another meaning,
// each may arrive more than once: a supervisor may send TERM to all processes, and the first
// one forwards it, too.
const (
	toDrain = syscall.SIGUSR1
	toEnd   = syscall.SIGUSR2 // at once
)

// endTime is how long a process may take to end at once. One that hangs heeds no signal but KILL.
const endTime = 2 * time.Second

func newShepherd(first bool) *shepherd {
	sh := &shepherd{first: first, alive: map[int]chan struct{}{}, fallen: make(chan struct{}), over: make(chan struct{})}
	if !first {
		syscall.CloseOnExec(shepherdFD)
		sh.tell = os.NewFile(shepherdFD, "shepherd")
	}
	return sh
}

// prepare creates the pipe before the first successor is started.
func (sh *shepherd) prepare() error {
	if sh.tell != nil {
		return nil
	}
	hear, tell, err := os.Pipe()
	if err != nil {
		return err
	}
	adoptOrphans()
	sh.tell = tell
	go sh.listen(hear)
	return nil
}

// report tells the first process that another one now serves, or its exit code. The first
// process uses the same pipe for what it sees itself, so that reports stay in order: it knows
// which process serves before the previous one ends.
func (sh *shepherd) report(pid, code int) {
	b := binary.NativeEndian.AppendUint32(nil, uint32(pid))
	sh.tell.Write(binary.NativeEndian.AppendUint32(b, uint32(code)))
}

// parseReport reads what report writes.
func parseReport(b []byte) (pid, code int) {
	return int(binary.NativeEndian.Uint32(b)), int(int32(binary.NativeEndian.Uint32(b[4:])))
}

// listen handles the reports until all processes have ended.
func (sh *shepherd) listen(hear *os.File) {
	defer hear.Close()
	var b [8]byte
	for {
		if _, err := io.ReadFull(hear, b[:]); err != nil {
			return
		}
		pid, code := parseReport(b[:])
		if code == serves {
			sh.follow(pid)
		}
		if sh.note(pid, code) {
			close(sh.over)
			return
		}
	}
}

// note records which process serves. When that ends, all others must end; note reports whether
// they have.
func (sh *shepherd) note(pid, code int) (over bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch {
	case code == serves:
		sh.newest = pid
		syscall.Kill(pid, sh.order) // the process was not known when the order was given
	case pid == sh.newest:
		sh.newest, sh.code = 0, code
		close(sh.fallen)
		sh.signal(toDrain)
	}
	select {
	case <-sh.fallen:
		return len(sh.alive) == 0
	default:
		return false
	}
}

// follow watches a process. The returned channel is closed when the process has ended.
func (sh *shepherd) follow(pid int) (ended <-chan struct{}) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.alive[pid] == nil {
		sh.alive[pid] = make(chan struct{})
		go sh.await(pid)
	}
	return sh.alive[pid]
}

// await waits for a process to end, and reports its exit code.
func (sh *shepherd) await(pid int) {
	code := codeOf(pid)
	sh.mu.Lock()
	close(sh.alive[pid])
	delete(sh.alive, pid)
	sh.mu.Unlock()
	sh.report(pid, code)
}

// codeOf returns the exit code of a process once it has ended. A process becomes a child of
// this one when its own predecessor has ended; before that, the predecessor reports the code.
func codeOf(pid int) int {
	var status syscall.WaitStatus
	for {
		switch got, err := syscall.Wait4(pid, &status, 0, nil); {
		case got == pid && status.Signaled():
			return 128 + int(status.Signal())
		case got == pid:
			return status.ExitStatus()
		case err == syscall.ECHILD && syscall.Kill(pid, 0) == syscall.ESRCH:
			time.Sleep(lookAgain) // the predecessor's report may be on its way
			return failed
		case err != syscall.EINTR:
			time.Sleep(lookAgain)
		}
	}
}

// signal sends s to all known processes.
func (sh *shepherd) signal(s syscall.Signal) {
	for pid := range sh.alive {
		syscall.Kill(pid, s)
	}
}

// pass forwards a signal and returns its meaning: HUP, for the process that serves, or toDrain
// or toEnd, for all.
func (sh *shepherd) pass(s os.Signal) (meant syscall.Signal) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s == syscall.SIGHUP {
		for pid := range sh.alive {
			if pid == sh.newest || sh.newest == 0 { // there is only one successor that this process knows
				syscall.Kill(pid, syscall.SIGHUP)
			}
		}
		return syscall.SIGHUP
	}
	sh.order = toEnd
	if s == toDrain || s != toEnd && !sh.told {
		sh.order = toDrain
	}
	sh.told = sh.told || s != toDrain
	sh.signal(sh.order)
	if sh.order == toEnd {
		time.AfterFunc(endTime, sh.kill)
	}
	return sh.order
}

// kill ends all other processes.
func (sh *shepherd) kill() {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.signal(syscall.SIGKILL)
}

// end is called when a process has handed everything over. The first process waits for the
// others and returns the exit code of the last one that served.
func (sh *shepherd) end(signals <-chan os.Signal) int {
	if !sh.first {
		return fine
	}
	for {
		select {
		case s := <-signals:
			sh.pass(s)
		case <-sh.over:
			return sh.code
		}
	}
}
