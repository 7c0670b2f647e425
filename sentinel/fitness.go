package sentinel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// A replica answers reads even if it has no data, or those of another master. It may be read from
// only if its INFO shows a replication stream that the master has had.

// streamHistory holds the replication ids that a master and its predecessors have had, the oldest first.
type streamHistory struct{ ids atomic.Pointer[[]uint64] }

// maxStreams is how many ids are kept. Each failover or restart adds one.
const maxStreams = 32

// streamID returns the beginning of a replication id, which is random; 0 if id is none.
func streamID(id string) uint64 {
	n, _ := strconv.ParseUint(id[:min(len(id), 16)], 16, 64)
	return n
}

func (s *streamHistory) all() []uint64 {
	if ids := s.ids.Load(); ids != nil {
		return *ids
	}
	return nil
}

// update records the ids of the master. Only the Tracker's goroutine calls it.
func (s *streamHistory) update(m *stateMachine) {
	switch {
	case m.view.Serving() && (!m.view.Proven || m.verified.history.id == ""):
		s.ids.Store(nil) // the master may get a new id without holdfast seeing it
	case m.lineageRefusal() != "":
		s.add(m.lineage.Accepted.history()) // a copy of the refused master is refused, too
	default:
		s.add(m.verified.history)
	}
}

func (s *streamHistory) add(h replHistory) {
	for _, id := range []uint64{streamID(h.prevID), streamID(h.id)} {
		if ids := s.all(); id != 0 && !slices.Contains(ids, id) {
			ids = append(slices.Clone(ids[max(len(ids)+1-maxStreams, 0):]), id)
			s.ids.Store(&ids)
		}
	}
}

// HadStream reports whether the master has had one of two replication streams, each given by the
// first 16 digits of its id. It is true while the master's ids are unknown.
func (t *Tracker) HadStream(id, prevID uint64) bool {
	ids := t.streams.all()
	return len(ids) == 0 || slices.Contains(ids, id) || slices.Contains(ids, prevID)
}

// HadStream is that of the master's Tracker.
func (s *Deputy) HadStream(id, prevID uint64) bool { return s.tracker.HadStream(id, prevID) }

// dataset is what a node's INFO says about its data. The zero value stands for a node that does not tell.
type dataset struct {
	replHistory
	known           bool
	loading         bool
	unlinked        bool // it is a replica without a link to its master
	empty           bool // it has no position in any replication stream
	neverReplicated bool // nothing shows that it has ever replicated
}

// NoOffset is the slave_repl_offset of an unlinked replica that has no position in a replication
// stream: it was started without an RDB file, or a full copy has flushed its data. After a flush
// it still reports its previous master_replid.
const NoOffset = 1

func parseDataset(info map[string]string) dataset {
	d := dataset{replHistory: parseReplHistory(info), loading: info["loading"] == "1", unlinked: info["master_link_status"] == "down"}
	d.known = streamID(d.id) != 0
	d.empty = d.unlinked && info["slave_repl_offset"] == strconv.Itoa(NoOffset)
	d.neverReplicated = d.prevID == "" && (info["role"] == "master" || info["master_link_down_since_seconds"] == "-1" && info["slave_repl_offset"] == "0")
	return d
}

// checkDataset returns why a node with this data must not be read from, or nil.
func (t *Tracker) checkDataset(d dataset) error {
	switch {
	case d.loading:
		return errors.New("is loading its data set")
	case d.empty, d.known && d.neverReplicated && len(t.streams.all()) == 0:
		return errors.New("has no copy of the master's data yet")
	case d.known && !t.HadStream(streamID(d.id), streamID(d.prevID)):
		return errors.New("has data that are not from this master (no replication id in common)")
	}
	return nil
}

// CheckReplica returns an error if a connection that was just made to a replica must not be read
// from. info holds the fields of INFO replication and INFO persistence from that connection.
//
// If info is nil, the replica is probed on another connection. That proves as much: a process
// that had the address before the probed one can no longer answer.
func (t *Tracker) CheckReplica(ctx context.Context, addr string, info map[string]string) error {
	if info != nil {
		return t.checkDataset(parseDataset(info))
	}
	return t.checkProbedDataset(t.probe(ctx, addr))
}

func (t *Tracker) checkProbedDataset(p probeResult) error {
	if p.status == statusRoleUnknown || p.repliedAt().IsZero() {
		return errors.New("cannot be checked: " + p.reason)
	}
	return t.checkDataset(p.data)
}

// CheckReplica is like that of a Tracker. If it finds the serving replica unfit, that is replaced,
// even if holdfast's own login cannot see why.
func (s *Deputy) CheckReplica(ctx context.Context, addr string, info map[string]string) error {
	v := s.View()
	if addr != v.Master {
		return s.tracker.CheckReplica(ctx, addr, info)
	}
	if info == nil {
		return s.checkByProbe(ctx, addr)
	}
	err := s.tracker.CheckReplica(ctx, addr, info)
	if err != nil {
		select {
		case s.rejections <- doubtReport{v.Seq, addr + " " + err.Error()}:
		default: // another one is waiting already
		}
	}
	return err
}

// checkByProbe lets connections that are made at the same time share one probe.
func (s *Deputy) checkByProbe(ctx context.Context, addr string) error {
	connectedAt := time.Now()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case p := <-s.lastCheck:
		if p.addr != addr || !p.startedAt.After(connectedAt) {
			p = s.tracker.probe(ctx, addr)
		}
		err := s.tracker.checkProbedDataset(p)
		if ctx.Err() != nil {
			p = probeResult{} // cancelled: the result is of no use to others
		}
		s.lastCheck <- p
		return err
	}
}

// checkFitness returns why a probed replica must not serve, or nil. Where the probe cannot tell, the last
// report of the Sentinels decides.
func (d *Deputy) checkFitness(r *Replica, p probeResult, master *View) error {
	if p.status != statusReplica && p.status != statusAuthRequired {
		return errors.New(p.reason)
	}
	data := p.data
	if !data.known {
		data.empty = !r.LinkUp && r.Offset == NoOffset
	}
	if err := d.tracker.checkDataset(data); err != nil {
		return fmt.Errorf("%s %w", r.Address, err)
	}
	// Around a failover it may follow the previous or the next master, which are listed as replicas.
	foreign := r.LinkUp && r.Master != "" && r.Master != master.Master &&
		!slices.ContainsFunc(master.Replicas(), func(o Replica) bool { return o.Address == r.Master })
	if foreign && (!data.known || len(d.tracker.streams.all()) == 0) {
		return fmt.Errorf("%s follows another master, %s", r.Address, r.Master)
	}
	return nil
}
