//go:build sim

package sim

import (
	"context"
	"maps"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// The steps of a reload are those of cmd/holdfast, without its protocol between the two processes.

const (
	verifyTimeout   = 5 * time.Second
	transferLatency = 200 * time.Microsecond
)

// reload replaces h's process by a new one, unless a reload is already starting, h is down,
// or a switchover blocks it.
func (w *world) reload(h *holdfast, loops int) bool {
	if h.reloading || h.down || h.current.switchover != nil {
		return false
	}
	h.reloading = true
	old, successor := h.current, w.newProcess(h, loops)
	maps.Copy(successor.served, old.served)
	w.net.Logf(old.name, "reload: starting %s with %d loops", successor.name, loops)
	w.net.Go(func() {
		endOverlap := old.proxy.BeginOverlap()
		ok := successor.takeOver(old)
		w.net.Do(func() {
			if h.reloading = false; ok {
				h.current = successor
				h.retiring++
				w.count("reloads")
				w.allowStart(successor)
			}
		})
		if !ok {
			successor.stop()
			endOverlap()
			return
		}
		old.proxy.StopAccepting()
		old.handOverClients()
		old.retire()
		old.stop()
	})
	return true
}

// takeOver starts p as the successor of old, and reports whether it may serve.
func (p *process) takeOver(old *process) bool {
	before := old.group.Stats().Masters
	p.create()
	p.endOverlap = p.proxy.BeginOverlap()
	p.proxy.ImportScripts(old.proxy.ExportScripts(false))
	p.proxy.InheritServerInfos(old.proxy.ServerInfos())
	p.proxy.InheritCursors(old.proxy.Cursors())
	p.proxy.InheritClocks(old.proxy.Clocks())
	p.group.Inherit(old.group.Choices())
	p.group.Tracker(masterName).Ledger().Inherit(old.group.Tracker(masterName).Ledger().State())
	p.group.InheritLineages(old.group.Lineages())
	p.group.InheritFailovers(old.group.FailoverRecords())
	p.startTracker()
	ok, wait := p.verifyMasters(before)
	for start := time.Now(); wait && time.Since(start) < verifyTimeout; ok, wait = p.verifyMasters(before) {
		time.Sleep(10 * ms)
	}
	if !ok {
		p.proxy.StopAccepting()
	}
	p.startProxy()
	p.proxy.Ready(p.ctx)
	return ok
}

// verifyMasters reports whether p serves all that its predecessor did, and whether to wait for more.
func (p *process) verifyMasters(before []sentinel.MasterStats) (ok, wait bool) {
	ok = true
	for i, m := range p.group.Stats().Masters {
		if !m.View.Serving() || m.LoginRefused {
			ok = ok && !before[i].View.Serving()
			wait = wait || !ok || isFailingOver(before[i]) || isFailingOver(m) || m.LastProbe == ""
		}
	}
	return ok, wait
}

func isFailingOver(m sentinel.MasterStats) bool {
	return m.View.State == sentinel.Fenced && m.CutOff == ""
}

// handOverClients returns when p has no clients left, or the simulation ends.
func (p *process) handOverClients() {
	for done := false; !done; time.Sleep(100 * ms) {
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		p.proxy.HandOver(ctx, p.transfer)
		cancel()
		remaining := p.proxy.Stats().Clients
		p.w.net.Do(func() { done = remaining == 0 || p.w.shuttingDown })
	}
}

// retire tells the newest process when all its predecessors have handed over their clients.
func (p *process) retire() {
	var end func()
	p.w.net.Do(func() {
		h := p.owner
		if h.retiring--; h.retiring == 0 && !h.current.killed {
			end, h.current.endOverlap = h.current.endOverlap, nil
		}
	})
	if end != nil {
		end()
	}
}

// transfer passes clients to the newest process.
func (p *process) transfer(clients []proxy.Client) (accepted []bool) {
	time.Sleep(transferLatency)
	var to *process
	p.w.net.Do(func() {
		if !p.w.shuttingDown {
			to = p.owner.current
			p.w.result.Counts["clients handed over"] += len(clients)
		}
	})
	if to == nil {
		return nil
	}
	for _, c := range clients {
		received := proxy.Client{Form: c.Form}
		for _, fd := range c.Files {
			received.Files = append(received.Files, simnet.Dup(fd))
		}
		resume, err := to.proxy.Accept(received)
		if err == nil {
			err = resume()
		}
		if accepted = append(accepted, err == nil); err != nil {
			p.w.net.Do(func() { p.w.violate("handover", "%s refuses a client of %s: %v", to.name, p.name, err) })
			for _, fd := range received.Files {
				simnet.Close(fd)
			}
		}
	}
	time.Sleep(transferLatency)
	return accepted
}
