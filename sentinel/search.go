package sentinel

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"
)

// A Sentinel that lacks the master or has no peer leads to no others, although there may be some
// at the same address. The watcher looks for them on additional connections, so that a Sentinel
// that really is the only one keeps being polled and heard.

const (
	// searchInterval is longer than a reset Sentinel needs to find its peers again.
	searchInterval = 3 * time.Second

	// The first search decides whether a lone Sentinel's master is served. If a load balancer picks
	// one of three at random, one start in 3^9 reaches only the lone one.
	firstSearchConns = 8
	laterSearchConns = 3
)

// knowledge is how much a Sentinel knows about one master.
type knowledge int

const (
	knowsNothing knowledge = iota
	knowsMaster
	knowsPeers
)

func (m *masterReplies) knowledge() knowledge {
	switch peers, _ := strconv.Atoi(m.master["num-other-sentinels"]); { // an ACL may forbid the list
	case m.unknownMaster:
		return knowsNothing
	case peers == 0 && len(m.sentinels) == 0:
		return knowsMaster
	}
	return knowsPeers
}

// search looks for a Sentinel to replace the polled one. The polling goroutine owns it.
type search struct {
	w      *watcher
	dials  uint64
	nextAt time.Time
	found  chan *sentinelConn // receives once from the running round; nil if there is none
}

// afterPoll returns a connection to a better Sentinel than the one that gave the replies, or nil.
// stale is true if the poll must be repeated rather than reported.
func (s *search) afterPoll(ctx context.Context, current *pollResult) (better *sentinelConn, stale bool) {
	select {
	case better = <-s.found:
		s.found = nil
		return better, better != nil
	default:
	}
	last := s.w.pollState.Load()
	isNew := s.nextAt.IsZero() && (last.id != current.id || last.remote != current.remote)
	switch {
	case !s.w.needsSearch(current):
	case isNew:
		better, stale = <-s.start(ctx, current, firstSearchConns), true
	case s.nextAt.IsZero():
	case s.found == nil && !time.Now().Before(s.nextAt):
		s.found = s.start(ctx, current, laterSearchConns)
	default:
		return nil, false
	}
	s.nextAt = time.Now().Add(searchInterval)
	return better, stale
}

// start polls once on each of n new connections. It delivers the best, or nil if none is better
// than current. Errors are ignored, because the watcher's own connections report them.
func (s *search) start(ctx context.Context, current *pollResult, n uint64) chan *sentinelConn {
	w, found := s.w, make(chan *sentinelConn, 1)
	conns, results := make([]*sentinelConn, n), make([]*pollResult, n)
	var polls sync.WaitGroup
	for i := range n {
		servers := w.dialNth(s.dials)
		s.dials++
		polls.Go(func() {
			if conns[i], _ = w.connect(ctx, servers, time.Duration(w.group.conf.Timeout)); conns[i] != nil {
				results[i], _ = w.query(conns[i], time.Now(), "REPLICAS")
			}
		})
	}
	go func() {
		polls.Wait()
		var best *sentinelConn
		for i, c := range conns {
			if r := results[i]; r != nil && w.group.knowsMore(r, current) && !w.group.isPolled(r) {
				best, c, current = c, best, r
			}
			if c != nil {
				c.Close()
			}
		}
		if found <- best; best != nil {
			w.pollNow()
		}
	}()
	return found
}

// wait waits for the running round. The caller has cancelled its context, which closes its connections.
func (s *search) wait() {
	if s.found != nil {
		<-s.found
	}
}

// needsSearch reports whether there is a master for which no Sentinel lists a peer.
func (w *watcher) needsSearch(current *pollResult) bool {
	return w.configured && slices.ContainsFunc(current.masters, func(m *masterReplies) bool {
		return m.knowledge() < knowsPeers && !slices.ContainsFunc(*w.group.watchers.Load(), func(other *watcher) bool {
			poll := other.pollState.Load()
			return other != w && poll.connected && slices.ContainsFunc(poll.masters, func(r Report) bool { return r.Name == m.name && r.Known && !r.Alone })
		})
	})
}

// knowsMore reports whether a knows more than b about some master, and less about none. Once a
// master is known, it takes a Sentinel with peers: a lone one's node must not replace it just
// because the others got SENTINEL REMOVE.
func (g *Group) knowsMore(a, b *pollResult) (more bool) {
	for i, m := range a.masters {
		switch has, had := m.knowledge(), b.masters[i].knowledge(); {
		case has < had:
			return false
		case has > had:
			more = more || has == knowsPeers || g.trackers[m.name].View().Master == ""
		}
	}
	return more
}

// isPolled reports whether a watcher already polls the Sentinel that gave the replies.
func (g *Group) isPolled(r *pollResult) bool {
	return slices.ContainsFunc(*g.watchers.Load(), func(w *watcher) bool {
		poll := w.pollState.Load()
		return poll.connected && poll.runID == r.info["run_id"] && (poll.runID != "" || poll.id == r.id)
	})
}
