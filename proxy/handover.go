package proxy

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
)

var (
	errShuttingDown = errors.New("the process is shutting down")
	// errNoListener is returned for a client whose listener no longer exists or serves a different
	// master.
	errNoListener            = errors.New("the client's listener no longer exists or serves a different master")
	errUnauthenticatedClient = errors.New("the client has not sent a password, and the new listener configuration would let it use holdfast's Redis login")
)

const (
	// handoverBatchSize is how many clients of a loop are quiesced at a time. Only these clients
	// have to wait; the others are served as usual.
	handoverBatchSize = 64
	// quiesceTimeout is how long holdfast stops reading from a quiescing client. If the client is
	// still busy after that, it resumes and is quiesced again later.
	quiesceTimeout       = 200 * time.Millisecond
	quiesceRetryInterval = 5 * quiesceTimeout
)

// isQuiescing reports whether the session is waiting to be handed over as soon as it has nothing in
// flight. Its socket is not read in the meantime, so new input is left for the new process. A
// session that needs more input to become quiescent is still read.
func (s *session) isQuiescing(now instant) bool {
	return s.extra != nil && !s.has(outHalfCommand|outAbort) && now.Sub(s.extras().quiesceStartedAt) < quiesceTimeout
}

// leavesInputToSuccessor reports whether not even a backlog is read. A held command must be read for its
// wait to count, as long as the backlog can still be handed over.
func (s *session) leavesInputToSuccessor(now instant) bool {
	return s.isQuiescing(now) && (!s.isHolding() || s.in.backlog.len()+readBufferSize > maxHandoverBacklog)
}

// ListenerFiles returns a duplicate of each listening socket, by configured address. The caller
// must close them.
func (p *Proxy) ListenerFiles() map[string]*os.File {
	all := map[string]*os.File{}
	for _, lis := range p.listeners {
		if ln := lis.socket.Load(); ln != nil {
			if f, err := ln.File(); err == nil {
				all[lis.cfg.Address] = f
			}
		}
	}
	return all
}

// Inherit makes the listeners use these sockets instead of binding their addresses. It deletes the
// sockets that it takes from the map. It must be called before Run.
func (p *Proxy) Inherit(sockets map[string]*os.File) {
	for _, lis := range p.listeners {
		if lis.inherited = sockets[lis.cfg.Address]; lis.inherited != nil {
			lis.registerAddress(lis.cfg.Address)
		}
		delete(sockets, lis.cfg.Address)
	}
}

// Bind binds the addresses for which Inherit had no socket, so that conflicts are reported before
// Run. It skips the ports in releasedAddrs, which the old process is about to release; Run binds
// those.
func (p *Proxy) Bind(ctx context.Context, releasedAddrs []string) error {
	for _, lis := range p.listeners {
		if lis.inherited != nil || slices.ContainsFunc(releasedAddrs, func(a string) bool { return portOf(a) == portOf(lis.cfg.Address) }) {
			continue
		}
		ln, err := lis.listen(ctx)
		if err != nil {
			return err
		}
		lis.inherited, err = ln.File()
		ln.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

func portOf(address string) string { return address[strings.LastIndexByte(address, ':')+1:] }

// Ready waits until every loop has the current View, or ctx is done. A client adopted before that
// would be treated as if a failover were in progress.
func (p *Proxy) Ready(ctx context.Context) {
	poll(ctx, time.Millisecond, func() bool {
		current := true
		p.runOnAllLoops(func(l *loop) {
			for _, backend := range l.backends {
				current = current && backend.view == backend.master.tracker.View()
			}
		})
		return current
	})
}

// StopAccepting stops accepting new clients. Existing clients stay connected.
func (p *Proxy) StopAccepting() { p.cancelAccept() }

// HandOver hands clients over to a new process, each as soon as it has nothing in flight. It
// returns when no movable clients remain or ctx is done.
//
// send reports for each client whether the new process accepted it, or returns nil if that process
// accepts no more clients. Refused clients, and those that can never be handed over, stay in this
// process. A client's TLS connection also stays here, and its plaintext is relayed.
func (p *Proxy) HandOver(ctx context.Context, send func([]Client) []bool) (result HandoverResult) {
	if p.acceptCtx.Err() != nil {
		p.acceptors.Wait() // include clients accepted at the last moment
	}
	defer p.runOnAllLoops(func(l *loop) { l.cancelQuiescing() })
	poll(ctx, time.Millisecond, func() bool {
		if ctx.Err() != nil {
			return true
		}
		remaining := 0
		for _, l := range p.loops {
			var detached []Client
			l.runSync(func(l *loop) { detached, remaining = l.detachForHandover(remaining) })
			if len(detached) == 0 {
				detached = p.detachSilent()
				remaining += len(detached)
			}
			if len(detached) == 0 {
				continue
			}
			accepted := send(detached)
			for i, c := range detached {
				if (accepted == nil || !accepted[i]) && p.readopt(c, accepted != nil) == nil {
					continue
				}
				result.Add(HandoverResult{1, readClock().Sub(c.lastServedAt)})
				for _, fd := range c.Files {
					sys.Close(fd)
				}
			}
			if accepted == nil {
				return true
			}
		}
		return remaining == 0
	})
	return result
}

// HandoverResult summarizes the effect of a handover on the clients that were handed over.
type HandoverResult struct {
	Clients int
	Longest time.Duration // the longest time that any of them was not served
}

// Add merges other into r.
func (r *HandoverResult) Add(other HandoverResult) {
	r.Clients += other.Clients
	r.Longest = max(r.Longest, other.Longest)
}

// readopt resumes a detached client that the new process did not take. handoverRefused is true if
// that process explicitly refused it.
func (p *Proxy) readopt(c Client, handoverRefused bool) error {
	resume, err := p.acceptSnapshot(c, handoverRefused)
	if err != nil {
		return err
	}
	return resume()
}

// Scripts returns the scripts that each master's clients have used, so that a new process can load
// them into the next master.
func (p *Proxy) Scripts() map[string][]string {
	all := map[string][]string{}
	for _, m := range p.masters {
		all[m.name] = m.server.Scripts.All()
	}
	return all
}

// InheritScripts adds the scripts of the old process.
func (p *Proxy) InheritScripts(scripts map[string][]string) {
	for _, m := range p.masters {
		for _, body := range scripts[m.name] {
			m.server.Scripts.Add([]byte(body))
		}
	}
}

// Script is a cached script, as passed in a handover.
type Script = connect.Script

// ExportScripts is like Scripts, but keeps each script's rank in the cache. If onlyNew is set, it
// leaves out the scripts that an earlier call has returned.
func (p *Proxy) ExportScripts(onlyNew bool) map[string][]Script {
	all := map[string][]Script{}
	for _, m := range p.masters {
		if scripts := m.server.Scripts.Export(onlyNew); scripts != nil {
			all[m.name] = scripts
		}
	}
	return all
}

// ImportScripts adds the result of the old process's ExportScripts. It is safe for concurrent use.
func (p *Proxy) ImportScripts(scripts map[string][]Script) {
	for _, m := range p.masters {
		m.server.Scripts.Import(scripts[m.name])
	}
}

// detachForHandover detaches one batch of quiescent sessions and starts quiescing others. It also
// returns movable plus the number of sessions it found that can be handed over, now or later.
func (l *loop) detachForHandover(movable int) (detached []Client, _ int) {
	quiescing, budget := 0, l.proxy.fds.budget()
	tables := l.proxy.lateTables()
	for s := range l.allSessions() {
		if s.cannotHandOver() || s.tls != nil && !l.proxy.fds.canRelay(budget, len(detached)) {
			continue
		}
		if movable++; len(detached) == handoverBatchSize {
			break
		}
		if s.isQuiescent() {
			if c, err := l.detachWithTable(s, tables[s.listener]); err == nil {
				delete(tables, s.listener) // once for each batch is enough
				detached = append(detached, c)
				continue
			}
		}
		switch elapsed := l.now.Sub(s.extras().quiesceStartedAt); {
		case elapsed <= quiesceTimeout:
			quiescing++
		case elapsed > quiesceRetryInterval && quiescing < handoverBatchSize:
			s.editExtras().quiesceStartedAt = l.now
			quiescing++
		}
	}
	return detached, movable
}

func (p *Proxy) findListener(address, master string) *listener {
	for _, lis := range p.listeners {
		if lis.cfg.Address == address && lis.master.name == master && !lis.tunnel && lis.endpoint == nil {
			return lis
		}
	}
	return nil
}

// ServerInfo is the information that a node reported about itself, as passed in a handover.
type ServerInfo = connect.ServerInfo

// ServerInfos returns the ServerInfo of each master for which it has been loaded, by master name.
func (p *Proxy) ServerInfos() map[string]ServerInfo {
	all := map[string]ServerInfo{}
	for _, m := range p.masters {
		info, ok := m.server.Info()
		m.successorLacksTable.Store(len(info.Commands) == 0)
		if ok {
			all[m.name] = info
		}
	}
	return all
}

// lateTables returns the command tables that were loaded after ServerInfos. Without one, the new
// process could send no command of an adopted client again.
func (p *Proxy) lateTables() map[*listener]snapshot.CommandTable {
	tables := map[*listener]snapshot.CommandTable{}
	for _, lis := range p.listeners {
		if lis.master.successorLacksTable.Load() {
			info, _ := lis.master.server.Info()
			tables[lis] = snapshot.CommandTable{Commands: info.Commands, Docs: info.Docs}
		}
	}
	return tables
}

// InheritServerInfos takes over the ServerInfos of the old process. It must be called before Run.
func (p *Proxy) InheritServerInfos(all map[string]ServerInfo) {
	for _, m := range p.masters {
		if info, ok := all[m.name]; ok {
			m.server.Inherit(info)
		}
	}
}
