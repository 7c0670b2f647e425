package main

import (
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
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

// wantArrowAt checks that the arrow from holdfast points at the box of the node with the address.
func (b *browser) wantArrowAt(address string) {
	b.Helper()
	got := b.eval(`(() => {
		const line = document.querySelectorAll(".arrow i")[1].getBoundingClientRect();
		const [x, y] = line.width > line.height ? [line.right + 15, line.top] : [line.left, line.bottom + 15];
		return [...document.querySelectorAll(".topology .box")].find((box) => {
			const r = box.getBoundingClientRect();
			return r.left <= x && x <= r.right && r.top <= y && y <= r.bottom;
		})?.querySelector("b").innerText;
	})()`)
	if got != address {
		b.Errorf("the arrow points at %v, want the master %s", got, address)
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
	c := redistest.New(t, redistest.Options{MasterName: "Orders-eu", Replicas: 2, Sentinels: 3, Args: []string{"--appendonly", "yes"}})
	p := startProcess(t, c, "hold: {max_wait: 5m}\n")
	p.awaitReadyz(t, 200, "ready")
	p.startLoad(t, 50)
	b := openBrowser(t, "http://"+p.health+"/")
	b.awaitText("50 clients")
	b.await(`document.querySelector("h2").innerText === "Orders-eu"`) // innerText has the letter case that is displayed
	b.await(`document.body.innerText.split("replica, linked").length === 3`)
	b.await(`/\nincr\t[\d ]+\t0\t[\d.]+m?s/.test(document.body.innerText)`) // calls, errors and p50
	b.setViewport(1100, "dark")
	b.wantArrowAt(c.Nodes[0].Addr)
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
	b.await(`document.querySelector(".history").innerText.includes("[sentinels-missing]")`) // once it has lasted a few seconds
	wantTableUnchanged()
	b.screenshot("broken")

	c.Nodes[0].Kill() // the master
	b.awaitText("50 waiting")
	b.awaitText("master-unserved")
	b.awaitText("no failover is possible")
	b.awaitText("p99 latency: not measured")
	b.wantArrowAt(c.Nodes[0].Addr)
	b.await(`document.querySelectorAll(".replicas .box").length === 2 && !document.querySelector(".replicas .good")`)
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
	b.await(`/failover\s+master Orders-eu: .* -> .*\n.*lost/.test(document.querySelector(".history").innerText)`)
	b.screenshot("after")

	b.do("Log.disable", nil, nil) // connection errors are expected from here on
	p.Kill()
	b.await(`live.className === "stale" && document.title === "holdfast is not responding"`)
	b.screenshot("stale")
}
