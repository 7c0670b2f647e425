package proxy

import (
	"context"
	"net/netip"

	"holdfast/internal/clientload"
)

// The load of a session is the growth of its totals since its meter was last collected: on request,
// which is once a second, and when the session leaves the loop. Only then are its name and the like
// looked up. A command does not touch the meter, and an idle session has none.

// meter measures the load of an active session.
type meter struct {
	session *session
	host    netip.Addr

	base                sessionStats // its totals at the last collection
	errors, connections uint64       // since then

	index     int    // in meters.active
	startedIn uint64 // meters.collections at its start
}

// counts returns the load since the last collection.
func (m *meter) counts() clientload.Counts {
	now := &m.session.stats
	return clientload.Counts{Commands: now.commands - m.base.commands, BytesIn: now.bytesIn - m.base.bytesIn, BytesOut: now.bytesOut - m.base.bytesOut, Errors: m.errors, Connections: m.connections}
}

// meters are the meters of one loop.
type meters struct {
	active      []*meter
	collected   clientload.Table // since the last TakeLoad
	collections uint64           // how many have ended
	hostText    []byte           // a buffer for collect
}

// ensureMeter returns the session's meter, which it starts if the session was idle. It must be
// called before the session's totals grow.
func (s *session) ensureMeter() *meter {
	if s.meter == nil {
		s.resumeMeter()
	}
	return s.meter
}

// resumeMeter is separate so that ensureMeter is inlined.
func (s *session) resumeMeter() {
	var host netip.Addr
	if s.phase != phaseClosed { // otherwise its descriptor is gone, and the meter is never collected
		host = s.peer().Addr()
	}
	s.startMeter(host)
}

func (s *session) startMeter(host netip.Addr) {
	l := s.backend.loop
	s.meter = &meter{session: s, host: host, base: s.stats, index: len(l.meters.active), startedIn: l.meters.collections}
	if s.phase != phaseClosed {
		l.meters.active = append(l.meters.active, s.meter)
	}
}

// onClose collects the meter of a session that is closed or handed over.
func (ms *meters) onClose(s *session) {
	if s.meter != nil {
		ms.collect(s.meter)
		ms.remove(s.meter)
	}
}

func (ms *meters) remove(m *meter) {
	last := len(ms.active) - 1
	ms.active[m.index], ms.active[last].index = ms.active[last], m.index
	ms.active[last], ms.active, m.session.meter = nil, ms.active[:last], nil
}

// collect moves the counts of m into the table.
func (ms *meters) collect(m *meter) {
	counts := m.counts()
	if counts == (clientload.Counts{}) {
		return
	}
	s := m.session
	ms.hostText = m.host.AppendTo(ms.hostText[:0])
	client := clientload.Client{clientload.ByName: s.state.Name(), clientload.ByHost: ms.hostText, clientload.ByUser: []byte(s.acceptedUser()), clientload.ByLibrary: s.state.Library()}
	if refused := s.extras().library; client[clientload.ByLibrary] == nil && refused != "" { // Redis before 7.2
		if len(refused) == maxLibraryPrefix {
			refused += "..."
		}
		client[clientload.ByLibrary] = []byte(refused)
	}
	ms.collected.Add(&client, counts)
	m.base, m.errors, m.connections = s.stats, 0, 0
}

// acceptedUser returns the Redis user of the session's commands. It is never one from a login that
// is in flight or has failed, which may be a password.
func (s *session) acceptedUser() string {
	if identity := s.state.Identity(); identity != nil {
		return identity.User
	}
	if !s.auth.authenticated {
		return ""
	}
	return s.listener.upstreamLogin().Username
}

// maxHandshakeCommands is more than libraries send before they have named a connection.
const maxHandshakeCommands = 8

// collectMeters collects the meters below the index end, and then sends the table to result. It lets
// the loop do other work after each batch. Going downwards, it misses no meter that remove moves.
func (l *loop) collectMeters(end int, result chan<- *clientload.Table) {
	ms := &l.meters
	end = min(end, len(ms.active))
	start := max(end-clientListBatchSize, 0)
	for i := end - 1; i >= start; i-- {
		switch m := ms.active[i]; {
		case m.counts() == clientload.Counts{}:
			ms.remove(m)
		case m.connections > 0 && m.session.stats.commands <= maxHandshakeCommands && m.startedIn == ms.collections:
			// It waits for the next collection, so that its handshake counts under its name.
		default:
			ms.collect(m)
		}
	}
	if start > 0 && l.post(func(l *loop) { l.collectMeters(start, result) }) {
		return
	}
	result <- new(ms.collected)
	ms.collected = clientload.Table{}
	ms.collections++
}

// TakeLoad returns the load that clients have caused since the last call, for health.Sources. If ctx
// is done first, the result is incomplete. It is safe for concurrent use.
func (p *Proxy) TakeLoad(ctx context.Context) *clientload.Table {
	results, asked := make(chan *clientload.Table, len(p.loops)), 0
	for _, l := range p.loops {
		if l.post(func(l *loop) { l.collectMeters(len(l.meters.active), results) }) {
			asked++
		}
	}
	var sum clientload.Table
	for range asked {
		select {
		case table := <-results:
			sum.Merge(table)
		case <-ctx.Done():
			return &sum
		}
	}
	return &sum
}
