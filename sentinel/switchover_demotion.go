package sentinel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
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
	if err := s.checkDemotionRights(ctx); node.Refused(err) {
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

// checkDemotionRights queues the commands of a demotion in a transaction that it never executes.
// Redis checks names and ACLs when it queues a command.
func (s *switchover) checkDemotionRights(ctx context.Context) error {
	return s.withConn(ctx, s.oldView.Master, func(c *node.Conn) error {
		if _, err := c.Do("MULTI"); err != nil {
			return err
		}
		for _, command := range [][]string{{nameIn(s.master.Version, "REPLICAOF"), "NO", "ONE"}, {"CONFIG", "REWRITE"}, {"CLIENT", "KILL", "TYPE", "normal"}} {
			// Redis 7.0 queues no command while it is over its maxmemory, but checks that last.
			if _, err := c.Do(command...); err != nil && !strings.HasPrefix(err.Error(), "OOM ") {
				return err
			}
		}
		return nil
	})
}

// oldMasterDemotion returns the demotion of the old master to a replica of an announced address.
func (s *switchover) oldMasterDemotion(announced string) machine.Demotion {
	return machine.Demotion{OldMaster: s.oldView.Master, NewMaster: s.t.View().Master, AnnouncedMaster: announced, RunID: s.master.RunID, AckedOffset: s.ackedOffset}
}

// failOverEarly runs the failover, and demotes the old master as soon as Sentinel has selected a
// replica. It completes or undoes the demotion even if ctx is done.
func (s *switchover) failOverEarly(ctx context.Context) error {
	// The promotion comes about 50 ms after the selection, so the connection must be ready.
	c, err := s.p.nodes.Connect(ctx, s.oldView.Master, s.p.login, s.p.timeout)
	if err == nil {
		defer c.Close()
		err = checkRunID(c, s.master.RunID)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.oldView.Master, err)
	}
	if err := s.requestFailover(ctx); err != nil {
		return err
	}
	deadline := time.Now().Add(max(s.t.opts.FenceTimeout, minAnnouncementTimeout))
	if err := s.demoteOnSelection(ctx, c, deadline); err != nil {
		s.LateDemotion = true
		s.progressf("%s was not demoted before the promotion, so the other nodes will probably need a full copy: %v", s.oldView.Master, err)
		return s.finishLate(ctx, deadline)
	}
	err = s.awaitNewMaster(ctx, deadline)
	if err == nil {
		s.t.unfence() // a fence would apply again if the old master returned
	}
	announced := s.awaitAnnouncement(ctx, deadline)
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

// demoteOnSelection sends REPLICAOF on c once Sentinel has selected a replica that has all writes.
// It returns nil if the old master may have executed the command.
func (s *switchover) demoteOnSelection(ctx context.Context, c *node.Conn, deadline time.Time) error {
	selected, err := s.awaitSelection(ctx, deadline)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(s.candidates, func(r machine.Probe) bool { return r.Addr == selected })
	if i < 0 {
		return fmt.Errorf("the Sentinel selected %s, which holdfast has not checked", selected)
	}
	host, port, err := net.SplitHostPort(s.candidates[i].Announced)
	if err != nil {
		return err
	}
	_, err = c.Do(nameIn(s.master.Version, "REPLICAOF"), host, port)
	switch {
	case node.Refused(err):
		return err
	case err != nil:
		s.progressf("%s may have been demoted: no reply to REPLICAOF (%v)", s.oldView.Master, err)
	default:
		s.progressf("demoted: %s is a replica of %s, which Sentinel has selected", s.oldView.Master, selected)
	}
	return nil
}

// awaitSelection returns the replica that the failover has selected. The selection changes the
// View, because it sets Overtaken.
func (s *switchover) awaitSelection(ctx context.Context, deadline time.Time) (addr string, err error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		v, selected := s.t.View(), s.t.snapshot.Load().Candidate
		switch {
		case selected != "":
			return selected, nil
		case v.Serving() || v.Master != s.oldView.Master:
			return "", errors.New("the failover ended before holdfast saw a replica selected")
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return "", errors.New("no replica was selected in time")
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
	return slices.ContainsFunc(s.oldView.Replicas(), func(r Replica) bool { return r.Address == addr })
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

// undoDemotion makes the old master a master again, and returns the error of the switchover.
func (s *switchover) undoDemotion() error {
	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()
	for {
		err := s.p.withOldMaster(ctx, s.oldMasterDemotion(""), func(c *node.Conn) error {
			_, err := c.Do(nameIn(s.master.Version, "REPLICAOF"), "NO", "ONE")
			return err
		})
		switch {
		case err == nil:
			s.restoreSettings() // so that no client waits for the probes
			return fmt.Errorf("no Sentinel announced a new master in time; %s is the master again%s", s.oldView.Master, s.describePromoted(ctx))
		case errors.Is(err, errRestarted):
			return fmt.Errorf("no Sentinel announced a new master in time, and %s has restarted", s.oldView.Master)
		case !sleep(ctx, retryInterval, nil):
			return fmt.Errorf("no Sentinel announced a new master in time, and %s may still be a replica (%w); "+
				"wait for the Sentinels to fail over or, if they still name it as master, run %s NO ONE on it", s.oldView.Master, err, nameIn(s.master.Version, "REPLICAOF"))
		}
	}
}

// describePromoted names the candidates that a failed failover has left as masters.
func (s *switchover) describePromoted(ctx context.Context) (text string) {
	for _, c := range s.candidates {
		if s.p.probe(ctx, c.Addr).Status == machine.StatusMaster {
			text += fmt.Sprintf("; %s was promoted, and needs %s by hand if SENTINEL RESET has made the Sentinels forget it", c.Addr, nameIn(s.master.Version, "REPLICAOF"))
		}
	}
	return text
}
