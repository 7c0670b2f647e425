package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// TestHoldfastSurvivesShortFaults is the short form of `make chaos`. It runs each quick fault once
// and requires that no column fails. The write gap depends on the machine, so it is only logged.
// The fault "events" is tested in the simulator, because a late reply to a poll may lose writes.
func TestHoldfastSurvivesShortFaults(t *testing.T) {
	suite.FullOnly(t, "is a long load test")
	if testing.Short() {
		t.Skip("needs a cluster for half a minute in each mode")
	}
	binary := rig.Binary(t)
	for _, mode := range []string{"dedicated", "shared"} {
		for _, tt := range []struct {
			fault, release string
			after          time.Duration // how long the clients run after the fault
		}{
			{"f1", "promoted", invalidationTimeout + time.Second},
			{"switchover", "promoted", time.Second},
			{"f2", "confirmed", time.Second},
			{"f6", "confirmed", time.Second / 2},
		} {
			t.Run(mode+"/"+tt.fault, func(t *testing.T) {
				f := faultByName(t, tt.fault)
				log := logFile(t)
				rep, err := RunOn(t.Context(), redistest.New(t, f.ClusterOptions()), Config{Fault: f,
					Endpoint: Holdfast(binary, tt.release, mode), Duration: tt.after, Log: log})
				if err != nil {
					t.Fatal(err)
				}
				for _, column := range rep.FailedColumns(f, tt.release) {
					t.Errorf("column %s is nonzero, want 0", column)
				}
				if rep.Acked == 0 {
					t.Error("no write was acknowledged")
				}
				t.Logf("write gap %v, including %v after the promotion", rep.WriteGap.Round(time.Millisecond), rep.ResumeDelay.Round(time.Millisecond))
				if t.Failed() {
					t.Log("\n" + Result{Fault: f, Reports: []*Report{rep}}.Details())
				}
			})
		}
	}
}

// TestFrozenEndpointLosesNoAckedWrites sends writes to a holdfast that is frozen while another node
// is promoted. Each write must either not go to the old master or not be acknowledged.
func TestFrozenEndpointLosesNoAckedWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a cluster for several seconds")
	}
	c := redistest.New(t, faultByName(t, "starved").ClusterOptions())
	endpoint, err := Holdfast(rig.Binary(t), "confirmed", "").Start(t.Context(), c, logFile(t))
	if err != nil {
		t.Fatal(err)
	}
	defer endpoint.Stop()
	clients := make([]*respclient.Conn, 200)
	for i := range clients {
		if clients[i], err = respclient.Dial(endpoint.Addr, rig.Timeout); err != nil {
			t.Fatal(err)
		}
		defer clients[i].Close()
		if r, err := clients[i].Do("SET", testKey(i), "before"); r.Text != "OK" {
			t.Fatal(r, err)
		}
	}
	start := time.Now()
	inj := &injector{Env: newEnv(c), endpoint: endpoint, elapsed: func() time.Duration { return time.Since(start) }}
	err = inj.failoverWithFrozenEndpoint(t.Context(), 0, func() (err error) {
		for i, client := range clients {
			err = errors.Join(err, client.Send("SET", testKey(i), "after"))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	master, err := inj.awaitVerifiedMaster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	acked, lost := 0, 0
	for i, client := range clients {
		r, err := client.Next()
		if err != nil {
			t.Fatal(err)
		}
		if r.Text != "OK" {
			continue
		}
		acked++
		if stored, err := master.Do(t.Context(), "GET", testKey(i)); err != nil || stored != "after" {
			lost++
		}
	}
	if lost > 0 {
		t.Errorf("%d acknowledged writes are missing on the new master", lost)
	}
	if acked == 0 {
		t.Error("no write was acknowledged: all went to the old master and have an unknown outcome")
	}
}

func testKey(i int) string { return fmt.Sprint("key:", i) }

func TestStartFailsWhenProcessExits(t *testing.T) {
	var none redistest.Cluster
	var e Endpoint = func(_ context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
		return startProcess(env.Endpoint(), "127.0.0.1:1", "", log, "false")
	}
	if _, err := e.Start(t.Context(), &none, io.Discard); err == nil || !strings.Contains(err.Error(), "has exited") {
		t.Error(err)
	}
}

// logFile returns a temporary file whose content is logged if the test fails.
func logFile(t *testing.T) *os.File {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		log.Close()
		if !t.Failed() {
			return
		}
		text, err := os.ReadFile(log.Name())
		t.Logf("%s%v", text, err)
	})
	return log
}
