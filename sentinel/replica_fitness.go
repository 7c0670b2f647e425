package sentinel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// A replica serves reads even if it has no data, or the data of another master. It is fit for reads
// only if its INFO shows a replication id that the master has had, and a version that knows the
// master's commands.

// HadStream reports whether the master has had either of two replication streams, each identified
// by the first 16 hex digits of its id. It returns true while the master's ids are unknown.
func (t *Tracker) HadStream(id, prevID uint64) bool {
	ids := t.snapshot.Load().Streams.IDs
	return len(ids) == 0 || slices.Contains(ids, id) || slices.Contains(ids, prevID)
}

// HadStream calls [Tracker.HadStream] on the master's Tracker.
func (s *ReplicaSelector) HadStream(id, prevID uint64) bool { return s.tracker.HadStream(id, prevID) }

// MasterVersion returns the version of the master or, while there is none, of the last one. When it
// changes, connections to replicas must pass CheckReplica again.
func (t *Tracker) MasterVersion() node.Version { return t.snapshot.Load().Streams.Version }

// MasterVersion calls [Tracker.MasterVersion] on the master's Tracker.
func (s *ReplicaSelector) MasterVersion() node.Version { return s.tracker.MasterVersion() }

// LastServing returns nil, because a ReplicaSelector also serves while there is no master.
func (s *ReplicaSelector) LastServing() *MasterStats { return nil }

// NoOffset is the slave_repl_offset of a replica whose link is down and that has no position in a
// replication stream: it started without an RDB file, or a full resynchronization has flushed its
// data. After a flush it still reports its previous master_replid.
const NoOffset = nodeinfo.NoOffset

// checkVersion returns an error if a replica of this version is older than the master.
func (t *Tracker) checkVersion(v node.Version) error {
	if master := t.MasterVersion(); v.Lacks(master) {
		return fmt.Errorf("runs %s and may skip writes of its master, which runs %s", v, master)
	}
	return nil
}

// recordVersion records the version of a replica that serves, or is about to.
func (s *ReplicaSelector) recordVersion(addr string, version node.Version) {
	s.publishMu.Lock()
	defer s.publishMu.Unlock()
	if current := s.View().Master; version.Known() {
		s.versions = map[string]node.Version{current: s.versions[current]}
		s.versions[addr] = version
	}
}

// checkVersionLocked returns an error if v serves a replica that is older than the master.
func (s *ReplicaSelector) checkVersionLocked(v *View) error {
	if version := s.versions[v.Master]; version.Known() {
		if err := s.tracker.checkVersion(version); err != nil {
			return fmt.Errorf("%s %w", v.Master, err)
		}
	}
	return nil
}

// dropIfOlder stops serving a replica that is older than the master. The tracker calls it before it
// publishes a View, and so before the first write to a new master. run may be waiting for a probe then.
func (s *ReplicaSelector) dropIfOlder() {
	s.publishMu.Lock()
	defer s.publishMu.Unlock()
	if err := s.checkVersionLocked(s.View()); err != nil {
		s.publishLocked(View{State: Doubt, Reason: err.Error()}, false, s.View().Replicas())
	}
}

// checkDataset returns an error if a node with this data must not be read from.
func (t *Tracker) checkDataset(d nodeinfo.Info) error {
	switch err := t.checkVersion(d.Version); {
	case err != nil:
		return err
	case d.Loading:
		return errors.New("is loading its data set")
	case d.Empty, d.HasStream && d.NeverReplicated && len(t.snapshot.Load().Streams.IDs) == 0:
		return errors.New("has no copy of the master's data yet")
	case d.HasStream && !t.HadStream(nodeinfo.StreamID(d.History.ID), nodeinfo.StreamID(d.History.PrevID)):
		return errors.New("has data that was not replicated from this master (no replication id in common)")
	}
	return nil
}

// CheckReplica returns an error if a new connection to a replica must not be used for reads. info
// contains the sections server, replication and persistence of INFO from that connection.
//
// If info is nil, the replica is probed on a separate connection. That is equally reliable: if the
// new connection reached an earlier process at that address, that process has exited and cannot
// serve stale data.
func (t *Tracker) CheckReplica(ctx context.Context, addr string, info map[string]string) error {
	if info != nil {
		return t.checkDataset(nodeinfo.Parse(info))
	}
	return t.checkProbedDataset(t.probe(ctx, addr))
}

func (t *Tracker) checkProbedDataset(p machine.Probe) error {
	if p.Status == machine.StatusRoleUnknown || p.RepliedAt().IsZero() {
		return errors.New("cannot be checked: " + p.Reason)
	}
	return t.checkDataset(p.Info)
}

// CheckReplica is like [Tracker.CheckReplica]. If info shows that the selected replica is unfit,
// the replica is replaced, even if holdfast's own login cannot see the problem.
func (s *ReplicaSelector) CheckReplica(ctx context.Context, addr string, info map[string]string) error {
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
		default: // a rejection is already queued
		}
	}
	return err
}

// checkByProbe checks a replica with a probe that concurrent new connections share.
func (s *ReplicaSelector) checkByProbe(ctx context.Context, addr string) error {
	connectedAt := time.Now()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case p := <-s.lastCheck:
		if p.Addr != addr || !p.StartedAt.After(connectedAt) {
			p = s.tracker.probe(ctx, addr)
		}
		err := s.tracker.checkProbedDataset(p)
		if p.Status == machine.StatusMaster { // a connection that is not logged in cannot see this itself
			err = errors.New("reports role:master")
		}
		if ctx.Err() != nil {
			p = machine.Probe{} // cancelled, so other callers must not reuse it
		}
		s.lastCheck <- p
		return err
	}
}

// checkFitness returns an error if a probed replica must not serve. Where the probe lacks
// information, it uses the Sentinels' latest report.
func (s *ReplicaSelector) checkFitness(r *Replica, p machine.Probe, master *View) error {
	if p.Status != machine.StatusReplica && p.Status != machine.StatusAuthRequired {
		return errors.New(p.Reason)
	}
	data := p.Info
	if !data.HasStream {
		data.Empty = !r.LinkUp && r.Offset == NoOffset
	}
	if err := s.tracker.checkDataset(data); err != nil {
		return fmt.Errorf("%s %w", r.Address, err)
	}
	// Around a failover it may replicate from the previous or the next master. Both are listed as
	// replicas.
	foreign := r.LinkUp && r.Master != "" && r.Master != master.Master &&
		!slices.ContainsFunc(master.Replicas(), func(o Replica) bool { return o.Address == r.Master })
	if foreign && (!data.HasStream || len(s.tracker.snapshot.Load().Streams.IDs) == 0) {
		return fmt.Errorf("%s replicates from another master, %s", r.Address, r.Master)
	}
	return nil
}
