package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// After a promotion, the old master still adds Sentinel's messages, expirations and pings to its
// replication stream. It and its replicas then differ from the new master, and need a full copy.
// A switchover therefore makes the old master a replica of its successor just before the promotion.
// From then on it only passes on the successor's stream.

// minAnnouncementTimeout is the least time that a failover gets before the demotion is undone. With
// a shorter failover.fence_timeout, no failover would be announced in time.
const minAnnouncementTimeout = 2 * time.Second

// chooseDemotion decides whether the old master is demoted before the promotion.
func (s *switchover) chooseDemotion(ctx context.Context) {
	reason := s.lateDemotionReason(ctx)
	s.LateDemotion = reason != ""
	if s.LateDemotion {
		s.progressf("the old master will be demoted after the promotion, so the other nodes will probably need a full copy (%s)", reason)
		return
	}
	s.progressf("the old master will be demoted before the promotion, to avoid full copies")
}

// lateDemotionReason returns why the old master must keep its role until after the promotion, or "".
func (s *switchover) lateDemotionReason(ctx context.Context) string {
	if s.LateDemotion {
		return "--late-demotion"
	}
	if v := s.master.Version; v.Known() && v.Major < 4 {
		return v.String() + " cannot continue replication from another master"
	}
	commands := [][]string{{nameIn(s.master.Version, "REPLICAOF"), "NO", "ONE"}, {"CONFIG", "REWRITE"}, {"CLIENT", "KILL", "TYPE", "normal"}}
	if err := s.checkRights(ctx, s.oldView.Master, commands...); node.Refused(err) {
		return fmt.Sprintf("holdfast's login may not run MULTI, REPLICAOF, CONFIG REWRITE or CLIENT KILL on %v", err)
	} else if err != nil {
		return fmt.Sprintf("cannot check holdfast's rights on %v", err)
	}
	// A writable replica would accept its clients' writes, and without a full copy it would keep them.
	// If the setting cannot be read, the replicas' INFO suggests it.
	readOnly, err := s.configGet(ctx, s.oldView.Master, "replica-read-only")
	if readOnly == "no" || err != nil && slices.ContainsFunc(s.candidates, func(r machine.Probe) bool { return r.Writable }) {
		return "with replica-read-only no, it would accept writes as a replica"
	}
	return ""
}

// oldMasterDemotion returns the demotion of the old master to a replica of an announced address.
func (s *switchover) oldMasterDemotion(announced string) machine.Demotion {
	return machine.Demotion{OldMaster: s.oldView.Master, NewMaster: s.t.View().Master, AnnouncedMaster: announced, RunID: s.master.RunID, AckedOffset: s.ackedOffset}
}

// finishEarly waits for the new master, and completes or undoes the demotion even if ctx is done.
func (s *switchover) finishEarly(ctx context.Context, deadline time.Time) error {
	err := s.awaitNewMaster(ctx, deadline)
	if err == nil {
		s.t.unfence() // a fence would apply again if the old master returned
	}
	announced := s.awaitAnnouncement(ctx, deadline)
	if announced == "" {
		if pending := s.settleFailover(ctx); errors.Is(pending, errAbortRefused) {
			return s.finishWithoutAbort(ctx)
		} else if pending != nil {
			return fmt.Errorf("%w, so %s stays a replica and there is no master; wait for the Sentinels to fail over, or restart that Sentinel and, "+
				"if they all still name %[2]s as master, run %s NO ONE on it", pending, s.oldView.Master, nameIn(s.master.Version, "REPLICAOF"))
		}
		if s.queryAnnouncement() != "" {
			announced = s.awaitAnnouncement(ctx, time.Now().Add(restoreTimeout))
		}
	}
	if announced == "" {
		return s.undoDemotion()
	}
	s.completeDemotion(announced)
	if errors.Is(err, errMasterTimeout) { // the failover has succeeded after all
		err = s.awaitNewMaster(context.Background(), time.Now().Add(queryTimeout))
	}
	if errors.Is(err, errMasterTimeout) {
		return fmt.Errorf("the Sentinels have announced %s as the new master, but holdfast does not serve it", announced)
	}
	return err
}

// demoteEarly makes the old master, at c, a replica of the one that Sentinel selects. It returns nil
// if the old master may be a replica.
func (s *switchover) demoteEarly(ctx context.Context, c *node.Conn, deadline time.Time) error {
	var source string
	// The replicas are level with a paused master only until its next PING, so it follows any of them
	// at once. Without a notice or a pause, the other holdfasts need the time until the selection.
	if s.accepted && s.notified && s.pause != nil {
		likely := slices.MinFunc(s.candidates, func(a, b machine.Probe) int {
			return cmp.Or(machine.TrueFirst(a.Addr == s.target, b.Addr == s.target), cmp.Compare(a.Priority, b.Priority), cmp.Compare(a.RunID, b.RunID))
		})
		if err := s.follow(c, likely.Addr); err != nil {
			return err
		}
		source = likely.Addr
	}
	err := s.awaitSelection(ctx, deadline)
	if err == nil && s.selected != source {
		err = s.follow(c, s.selected)
	}
	switch {
	case err == nil:
		s.progressf("demoted: %s is a replica of %s, which Sentinel has selected", s.oldView.Master, s.selected)
	case source == "":
		return err
	default:
		s.progressf("demoted: %s is a replica of %s for now (%v)", s.oldView.Master, source, err)
	}
	return nil
}

// follow sends REPLICAOF on c. It returns nil if the old master may have executed the command.
func (s *switchover) follow(c *node.Conn, addr string) error {
	i := slices.IndexFunc(s.candidates, func(r machine.Probe) bool { return r.Addr == addr })
	if i < 0 {
		return fmt.Errorf("the Sentinel selected %s, which holdfast has not checked", addr)
	}
	host, port, err := net.SplitHostPort(s.candidates[i].Announced)
	if err != nil {
		return err
	}
	send := func(c *node.Conn) (err error) {
		if _, err = c.Do(nameIn(s.master.Version, "REPLICAOF"), host, port); err == nil {
			s.endPause(c)
		}
		return err
	}
	if err = send(c); err == nil || node.Refused(err) {
		return err
	}
	// c was idle while the replicas caught up, and may have been closed.
	if err = s.p.withOldMaster(context.Background(), s.oldMasterDemotion(""), send); err != nil {
		s.endPause(c)
		s.unprotected = fmt.Sprintf("%s has not confirmed its demotion, and may have had other writers", s.oldView.Master)
		s.progressf("%s may not have been demoted: no reply to REPLICAOF (%v)", s.oldView.Master, err)
	}
	return nil
}

// awaitSelection waits until it can set s.selected. The selection changes no View if a probe has
// already found the old master demoted, so it also polls.
func (s *switchover) awaitSelection(ctx context.Context, deadline time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		v, selected := s.t.View(), s.t.snapshot.Load().Candidate
		switch {
		case selected != "":
			s.selected = selected
			return nil
		case v.Serving() || v.Master != s.oldView.Master:
			return errors.New("the failover ended before holdfast saw a replica selected")
		}
		if !sleep(ctx, 2*time.Millisecond, v.Superseded()) {
			return errors.New("no replica was selected in time")
		}
	}
}

// awaitAnnouncement waits until the failover has ended on all Sentinels, or until the deadline. It
// returns the new master as they announce it, or "" if none does.
func (s *switchover) awaitAnnouncement(ctx context.Context, deadline time.Time) (announced string) {
	for time.Now().Before(deadline) {
		if announced := s.agreedMaster(); announced != "" && s.t.View().Master != s.oldView.Master {
			return announced
		}
		if limit := time.Now().Add(restoreTimeout); ctx.Err() != nil && limit.Before(deadline) {
			deadline = limit
		}
		s.g.pollNow()
		time.Sleep(20 * time.Millisecond)
	}
	return s.queryAnnouncement()
}

// queryAnnouncement returns the new master that any Sentinel announces, or "". It asks them directly,
// because the polls end when holdfast stops.
func (s *switchover) queryAnnouncement() (announced string) {
	var polled string // by a Sentinel that may no longer reply
	votesForOld := 0
	for _, stats := range s.sentinels() {
		for _, r := range stats.Masters {
			if r.Name == s.Master && s.isListedReplica(r.Address) {
				polled = r.Announced
			}
		}
		var addr []string
		err := s.g.withSentinel(context.Background(), stats.Address, func(c *node.Conn) error {
			reply, err := c.Do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", s.Master)
			if err == nil {
				addr, err = reply.Strings()
			}
			return err
		})
		if err != nil || len(addr) != 2 {
			continue
		}
		if resolved := s.g.resolver.Cached(addr[0], addr[1]); s.isListedReplica(resolved) {
			announced = net.JoinHostPort(addr[0], addr[1])
		} else if resolved == s.oldView.Master {
			votesForOld++
		}
	}
	// holdfast serves a master that was announced, until a majority contradicts it.
	if announced == "" && votesForOld < s.t.snapshot.Load().Sentinels.Majority() {
		return polled
	}
	return announced
}

// isListedReplica reports whether addr was a replica of the old master.
func (s *switchover) isListedReplica(addr string) bool {
	return addr != "" && addr == s.selected || slices.ContainsFunc(s.candidates, func(c machine.Probe) bool { return c.Addr == addr }) ||
		slices.ContainsFunc(s.oldView.Replicas(), func(r Replica) bool { return r.Address == addr })
}

// completeDemotion saves the old master's role and disconnects its clients. Sentinel does that only
// for a node that it demotes itself.
func (s *switchover) completeDemotion(announced string) {
	result := machine.DemotionResult{Demotion: s.oldMasterDemotion(announced)}
	s.p.makeReplica(context.Background(), &result)
	if result.Err != nil {
		s.progressf("the demotion of %s is not complete: it may restart as a master, and its clients are still connected (%v)", s.oldView.Master, result.Err)
		return
	}
	s.reportDemotion(result)
}
