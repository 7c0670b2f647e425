package rig

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// setup starts a cluster and returns a configuration for it, with the listener's address.
func setup(t *testing.T) (conf, addr string) {
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Sentinels: 1})
	if err := FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: %q, master: %s}]", c.SentinelAddrs()[0], addr, c.MasterName()), addr
}

func ping(addr string) error {
	c, err := respclient.Dial(addr, Timeout)
	if err != nil {
		return err
	}
	defer c.Close()
	if r, err := c.Do("PING"); r.Text != "PONG" {
		return fmt.Errorf("PING = %s, %v, want PONG", r, err)
	}
	return nil
}

func TestBinaryReloadsAndStops(t *testing.T) {
	conf, addr := setup(t)
	h := New(t, Options{Config: conf})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, err := h.RunCommand(t.Context(), "reload")
	var status struct{ PID int }
	if err := errors.Join(err, h.AwaitLog(t.Context(), "took over"), ping(addr), h.Status(t.Context(), &status)); err != nil {
		t.Fatal(err)
	}
	if pids := h.Successors(); len(pids) != 1 || pids[0] != status.PID {
		t.Errorf("Successors() = %v, want only the serving process %d", pids, status.PID)
	}
	if err := h.Stop(); err != nil || len(h.Successors()) > 0 {
		t.Errorf("after Stop, processes %v are still running; error: %v", h.Successors(), err)
	}
	if _, err := h.RunCommand(t.Context(), "ready"); err == nil {
		t.Error("holdfast ready succeeded after Stop")
	}
}

func TestFailedStartShowsTheLog(t *testing.T) {
	if testing.Short() {
		t.Skip("builds holdfast")
	}
	err := New(t, Options{Config: "nonsense: 1"}).AwaitReady(t.Context())
	if err == nil || !strings.Contains(err.Error(), "exit status 2") || !strings.Contains(err.Error(), "nonsense") {
		t.Error(err)
	}
}

func TestInProcess(t *testing.T) {
	conf, _ := setup(t)
	cfg, err := config.Parse([]byte(conf), nil)
	if err != nil {
		t.Fatal(err)
	}
	h, err := StartInProcess(t.Context(), cfg, zerolog.Nop(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Stop()
	if err := ping(h.Addr(0)); err != nil {
		t.Error(err)
	}
}
