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

	"holdfast/handover"
	"holdfast/internal/redistest"
)

// steps are those of a successor, at which one that misbehaves ends or stands still. At the last, it
// has got clients and not answered whether it takes them.
var steps = []string{"start", "inherit", "ready", "go", "batch"}

// faultOf is the file that says where the successor with this configuration misbehaves.
func faultOf(configuration string) string { return configuration + ".fault" }

// misbehave has a successor do so, if it is to. The process before it is in a hurry then, so
// that nobody has to wait for one that stands still.
func misbehave(args []string) {
	fault, err := os.ReadFile(faultOf(args[len(args)-1]))
	if err != nil {
		return
	}
	proofTime = 3 * time.Second
	step, how, _ := strings.Cut(string(fault), " ")
	if how == "hangs" { // only then: on a busy machine, other successors would miss these deadlines
		startTime, exchangeTime = 2*time.Second, time.Second
	}
	if os.Getenv(asSuccessor) == "" || how == "" {
		return
	}
	var l *legacy
	for _, now := range steps {
		switch now {
		case "inherit":
			l, err = inherit()
		case "ready":
			err = l.line.Send(handover.Frame{Kind: sayReady})
		case "go":
			_, err = l.line.Receive()
		case "batch":
			l.line.Send(handover.Frame{Kind: sayServing})
			_, err = l.line.Receive()
		}
		if err != nil || now == step {
			break
		}
	}
	if how == "hangs" {
		time.Sleep(time.Hour)
	}
	os.Exit(7)
}

func (p *program) fault(t *testing.T, what string) {
	t.Helper()
	if err := os.WriteFile(faultOf(p.file), []byte(what), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Whatever a successor does before it serves, the process before it goes on as it was, and so
// do its clients.
func TestSuccessorsThatMisbehave(t *testing.T) {
	for how, reason := range map[string]string{"ends": "the successor has ended", "hangs": "the successor takes too long"} {
		t.Run(how, func(t *testing.T) {
			behind := cluster(t, redistest.Options{})
			p := configure(t, behind, "")
			p.fault(t, "start "+how)
			p.run(t, nil)
			p.awaitProbe(t, http.StatusOK, "ready")
			c := p.dial(t)
			c.do(t, "MULTI", "+OK")
			fails := func(fault, reason string) {
				p.fault(t, fault)
				if code, _, said := call(t, "reload", "-a", p.health); code != failed || !strings.Contains(said, reason) {
					t.Errorf("fault %q: reload ends with %d and says %q, not %q", fault, code, said, reason)
				}
				p.dial(t).do(t, "PING", "+PONG")
			}
			for _, step := range steps {
				fails(step+" "+how, reason)
				c.do(t, "INCR n", "+QUEUED")
			}
			c.do(t, "EXEC", "*5")
			if how == "ends" { // the other process does not wait long enough to learn the reason
				behind.Sentinels[0].Kill()
				fails("none", "does not find the master")
			}
			c.do(t, "SET n 1", "+OK")
			p.signal(t, syscall.SIGTERM)
			if code := p.exit(t); code != fine {
				t.Errorf("exit code %d", code)
			}
		})
	}
}

// A successor that fails over its first clients leaves them all to the process before it, which has
// lost no reply and given none twice, and serves new clients, too.
func TestSuccessorFailsOverItsFirstClients(t *testing.T) {
	for _, how := range []string{"hangs", "ends"} {
		t.Run(how, func(t *testing.T) {
			behind := cluster(t, redistest.Options{})
			p := configure(t, behind, "")
			p.fault(t, "batch "+how)
			p.run(t, nil)
			p.awaitProbe(t, http.StatusOK, "ready")

			var replies [40]atomic.Int64
			var busy sync.WaitGroup
			for i := range replies {
				c := p.dial(t)
				busy.Go(func() {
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
			p.log.await(t, "the reload failed")
			p.dial(t).do(t, "PING", "+PONG")
			for i := range replies {
				for before, end := replies[i].Load(), time.Now().Add(patience); replies[i].Load() < before+2; time.Sleep(time.Millisecond) {
					if time.Now().After(end) {
						t.Fatalf("client %d is not served any more", i)
					}
				}
			}
			p.signal(t, syscall.SIGTERM)
			busy.Wait()
			if code := p.exit(t); code != fine {
				t.Errorf("exit code %d", code)
			}
			for i := range replies {
				if n, err := behind.Nodes[0].Do(t.Context(), "GET", fmt.Sprint("n", i)); fmt.Sprint(n) != fmt.Sprint(replies[i].Load()) {
					t.Errorf("client %d has %d replies, and Redis has counted %v, %v", i, replies[i].Load(), n, err)
				}
			}
		})
	}
}
