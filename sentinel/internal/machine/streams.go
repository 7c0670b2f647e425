package machine

import (
	"slices"

	"holdfast/internal/nodeinfo"
)

// StreamHistory is what a replica is compared with before it serves reads. A stream is the
// replication stream that one id identifies.
type StreamHistory struct {
	IDs     []uint64         // of the master and the masters before it, oldest first; empty while they are unknown
	Version nodeinfo.Version // of the server that writes the latest stream
}

// maxStreams is the number of ids to remember. Each failover or restart adds one.
const maxStreams = 32

// updateStreams records the master's replication ids and version.
func (m *Machine) updateStreams() {
	s := &m.streams
	s.Version = m.verified.Version
	if m.view.Serving() && m.verified.Addr != m.view.Master {
		s.Version = nodeinfo.Version{}
	}
	switch {
	case m.view.Serving() && (!m.view.Proven || m.verified.History.ID == ""):
		s.IDs = nil // the master's id may change without holdfast noticing
	case m.lineageRefusal() != "":
		s.add(m.lineage.Accepted.history()) // a replica of the refused master is refused too
	default:
		s.add(m.verified.History)
	}
}

func (s *StreamHistory) add(h nodeinfo.History) {
	for _, id := range []uint64{nodeinfo.StreamID(h.PrevID), nodeinfo.StreamID(h.ID)} {
		if id != 0 && !slices.Contains(s.IDs, id) {
			s.IDs = append(slices.Clone(s.IDs[max(len(s.IDs)+1-maxStreams, 0):]), id) // snapshots share the old slice
		}
	}
}
