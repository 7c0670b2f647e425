package main

import (
	"sync"
	"testing"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/suite"
)

// startLoad starts clients that send INCR until the test ends.
func (p *process) startLoad(t *testing.T, clients int) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait) // after the connections are closed
	for range clients {
		c := p.dial(t)
		c.Timeout = 0
		running.Go(func() {
			for tick := time.Tick(40 * time.Millisecond); ; <-tick {
				if _, err := c.Do("INCR", "k"); err != nil {
					return
				}
			}
		})
	}
}

// In a real browser, the status page updates live and preserves the scroll position and focus. Use
// -pictures DIR to save screenshots.
func TestPageUpdatesLiveInABrowser(t *testing.T) {
	suite.NoRepeat(t, suite.Server)
	redistest.RequirePrograms(t, "chromium")
	if testing.Short() {
		t.Skip("starts processes")
	}
	c := redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, Args: []string{"--appendonly", "yes"}})
	p := startProcess(t, c, "hold: {max_wait: 5m}\n")
	p.awaitReadyz(t, 200, "ready")
	p.startLoad(t, 50)
	b := openBrowser(t, "http://"+p.health+"/")
	b.awaitText("50 clients")
	b.setViewport(1100, "dark")
	b.screenshot("before")

	b.setViewport(390, "light")
	b.eval(`const table = document.querySelector(".scroll:has(td:nth-child(12))"); table.tabIndex = 0; table.focus(); table.scrollLeft = 5`)
	wantTableUnchanged := func() {
		t.Helper()
		if got := b.eval("[table.isConnected, table.scrollLeft, document.activeElement === table].join()"); got != "true,5,true" {
			t.Errorf("the focused table changed: connected, scroll offset, focused = %v", got)
		}
	}

	for _, s := range c.Sentinels[1:] {
		s.Kill()
	}
	b.awaitText("sentinels-missing")
	wantTableUnchanged()
	b.screenshot("broken")

	c.Nodes[0].Kill() // the master
	b.awaitText("50 waiting")
	b.awaitText("master-unserved")
	wantTableUnchanged()
	b.screenshot("during")

	for _, s := range c.Sentinels[1:] {
		if err := s.Restart(t.Context(), redistest.KeepData); err != nil {
			t.Fatal(err)
		}
	}
	b.awaitText("50 held")
	b.awaitText("none waiting")
	wantTableUnchanged()
	b.screenshot("after")

	b.do("Log.disable", nil, nil) // connection errors are expected from here on
	p.Kill()
	b.await(`live.className === "stale" && document.title === "holdfast is not responding"`)
	b.screenshot("stale")
}
