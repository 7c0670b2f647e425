package machine

import (
	"math"
	"slices"
	"time"
)

// offsetMark is the master's replication offset at one point in time.
type offsetMark struct {
	at     time.Time
	offset int64
}

// maxOffsetMarks is the number of marks to keep. Older marks are thinned out, so they cover days.
const maxOffsetMarks = 128

// recordOffset adds a mark for the master's current offset. A new process discards the earlier
// marks.
func (m *Machine) recordOffset(p Probe, newProcess bool) {
	if newProcess {
		m.offsetMarks = nil
	}
	if n := len(m.offsetMarks); n > 0 && m.offsetMarks[n-1].offset == p.Offset {
		return
	}
	if m.offsetMarks = append(m.offsetMarks, offsetMark{p.FinishedAt, p.Offset}); len(m.offsetMarks) > maxOffsetMarks {
		i := mostRedundantMark(m.offsetMarks)
		m.offsetMarks = slices.Delete(m.offsetMarks, i, i+1)
	}
}

// mostRedundantMark returns the index of the mark whose neighbours are closest together relative to
// their age.
func mostRedundantMark(marks []offsetMark) (index int) {
	now, smallest := marks[len(marks)-1].at, math.Inf(1)
	for i := 1; i < len(marks)-1; i++ {
		if gap := marks[i+1].at.Sub(marks[i-1].at).Seconds() / now.Sub(marks[i-1].at).Seconds(); gap < smallest {
			index, smallest = i, gap
		}
	}
	return index
}

// lagAt returns how far a replica was behind at least, if it had reached no more than offset at the
// given time.
func (m *Machine) lagAt(offset int64, at time.Time) (bytes int64, behind time.Duration) {
	for _, mark := range m.offsetMarks {
		if mark.offset > offset && !mark.at.After(at) {
			bytes, behind = mark.offset-offset, max(behind, at.Sub(mark.at))
		}
	}
	return bytes, behind
}

// setLag sets Lag and Behind. Each offset of the replica is compared only with what the master had
// written before, so a replica that is level has no lag at any rate of writes. own is its last reply.
func (m *Machine) setLag(r *Replica, own *Probe) {
	at := m.verified.FinishedAt
	if r.LinkUp {
		at = at.Add(-maxAckAge)
	}
	sameStream := own.Status == StatusReplica && own.HasOffset && own.History.ID == m.verified.History.ID
	if sameStream {
		r.Offset = max(r.Offset, own.ReplicaOffset)
	}
	bytes, behind := m.lagAt(r.Offset, at)
	if sameStream && own.StartedAt.After(at) && r.Offset < m.verified.Offset {
		bytes, behind = m.lagAt(own.ReplicaOffset, own.StartedAt)
	}
	r.Lag, r.Behind = bytes, behind.Seconds()
}
