package main

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/cmd/holdfast/internal/daemon"
	"holdfast/handover"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// successorSteps are the steps at which a faulty successor can exit or hang. At "go" it has
// received msgTakeOver; at "batch" it has received a client but has not replied.
var successorSteps = []string{"start", "inherit", "ready", "go", "batch"}

// faultFile returns the path of the file that tells a successor where to fail. The file contains a
// step and a mode ("ends" or "hangs"), separated by a space, or "none".
func faultFile(configFile string) string { return configFile + ".fault" }

// faultNoVerifyTimeout in a fault file makes a successor wait for its masters without a limit.
const faultNoVerifyTimeout = "unlimited"

// injectSuccessorFault makes a successor exit or hang as its fault file specifies. It also shortens
// the timeouts, in the predecessor too, so that tests do not wait long for a hung successor.
func injectSuccessorFault(args []string) {
	fault, err := os.ReadFile(faultFile(args[len(args)-1]))
	if err != nil {
		return
	}
	if daemon.VerifyTimeout = 3 * time.Second; string(fault) == faultNoVerifyTimeout {
		daemon.VerifyTimeout = time.Hour
	}
	step, mode, _ := strings.Cut(string(fault), " ")
	if mode == "hangs" { // only in this mode: on a busy machine, healthy successors would miss these deadlines
		daemon.StartTimeout, daemon.ReplyTimeout = 2*time.Second, time.Second
	}
	// These names and numbers are part of the handover format, which never changes.
	const successorEnvVar, predecessorFD = "HOLDFAST_SUCCESSOR", 3
	const msgScripts, msgReady, msgServing = 2, 3, 5
	if os.Getenv(successorEnvVar) == "" || mode == "" {
		return
	}
	var conn *handover.Line
	for _, current := range successorSteps {
		switch current {
		case "inherit":
			conn, err = handover.Open(os.NewFile(predecessorFD, "predecessor"))
			for f := (handover.Frame{}); err == nil && f.Kind != msgScripts; {
				f, err = conn.Receive()
			}
		case "ready":
			err = conn.Send(handover.Frame{Kind: msgReady})
		case "go":
			_, err = conn.Receive()
		case "batch":
			conn.Send(handover.Frame{Kind: msgServing})
			_, err = conn.Receive()
		}
		if err != nil || current == step {
			break
		}
	}
	if mode == "hangs" {
		time.Sleep(time.Hour)
	}
	os.Exit(7)
}

func (p *process) setFault(t *testing.T, fault string) {
	t.Helper()
	if err := os.WriteFile(faultFile(p.file), []byte(fault), 0o600); err != nil {
		t.Fatal(err)
	}
}

// If a successor fails at any step before it serves, the old process and its clients are
// unaffected.
func TestFaultySuccessorDoesNotAffectClients(t *testing.T) {
	suite.Slow(t)
	for mode, reason := range map[string]string{"ends": "the new process exited", "hangs": "timed out waiting for the new process"} {
		t.Run(mode, func(t *testing.T) {
			servers := startCluster(t, redistest.Options{})
			p := newProcess(t, servers, "")
			p.setFault(t, "start "+mode)
			p.start(t, nil)
			p.awaitReadyz(t, http.StatusOK, "ready")
			c := p.dial(t)
			c.expect(t, "MULTI", "+OK")
			wantReloadFailure := func(fault, reason string) {
				p.setFault(t, fault)
				if code, _, errOut := runCLI(t, "reload", "-a", p.health); code != exitFailure || !strings.Contains(errOut, reason) {
					t.Errorf("fault %q: reload exited with %d and printed %q, want %q", fault, code, errOut, reason)
				}
				p.dial(t).expect(t, "PING", "+PONG")
			}
			for _, step := range successorSteps {
				wantReloadFailure(step+" "+mode, reason)
				c.expect(t, "INCR n", "+QUEUED")
			}
			c.expect(t, "EXEC", "*5")
			if mode == "ends" { // with the short timeouts of "hangs", the old process gives up before it gets the reason
				servers.Sentinels[0].Kill()
				wantReloadFailure("none", "cannot serve master")
			}
			c.expect(t, "SET n 1", "+OK")
			p.signal(t, syscall.SIGTERM)
			if code := p.awaitExit(t); code != exitOK {
				t.Errorf("exit code %d", code)
			}
		})
	}
}

// If a successor fails on the first batch of clients, the old process keeps all of them, loses or
// duplicates no reply, and still accepts new clients.
func TestOldProcessKeepsClientsIfFirstBatchFails(t *testing.T) {
	for _, mode := range []string{"hangs", "ends"} {
		t.Run(mode, func(t *testing.T) {
			servers := startCluster(t, redistest.Options{})
			p := newProcess(t, servers, "")
			p.setFault(t, "batch "+mode)
			p.start(t, nil)
			p.awaitReadyz(t, http.StatusOK, "ready")

			var replies [40]atomic.Int64
			var wg sync.WaitGroup
			for i := range replies {
				c := p.dial(t)
				wg.Go(func() {
					for {
						c.Send("INCR", fmt.Sprint("n", i))
						line, err := c.Frame()
						if err != nil {
							return
						}
						if n := replies[i].Add(1); line != fmt.Sprintf(":%d\r\n", n) {
							t.Errorf("reply %d is %q", n, line)
						}
					}
				})
			}
			p.signal(t, syscall.SIGHUP)
			p.log.await(t, "reload failed; this process")
			p.dial(t).expect(t, "PING", "+PONG")
			for i := range replies {
				for before, deadline := replies[i].Load(), time.Now().Add(testTimeout); replies[i].Load() < before+2; time.Sleep(time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatalf("client %d is no longer served", i)
					}
				}
			}
			p.signal(t, syscall.SIGTERM)
			wg.Wait()
			if code := p.awaitExit(t); code != exitOK {
				t.Errorf("exit code %d", code)
			}
			for i := range replies {
				if n, err := servers.Nodes[0].Do(t.Context(), "GET", fmt.Sprint("n", i)); fmt.Sprint(n) != fmt.Sprint(replies[i].Load()) {
					t.Errorf("client %d got %d replies, but its counter in Redis is %v, %v", i, replies[i].Load(), n, err)
				}
			}
		})
	}
}
