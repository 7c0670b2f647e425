package sentinel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/node"
)

// position is a node's replication state.
type position struct {
	addr, role, runID string
	offset            int64
	linkUp            bool
}

// replication asks a node for it on a new connection.
func (p prober) replication(ctx context.Context, addr string) (position, error) {
	info := make(map[string]string)
	err := p.visit(ctx, addr, func(c *node.Conn) error {
		replies, err := c.AskAll([]string{"INFO", "server"}, []string{"INFO", "replication"})
		for i := 0; i < len(replies) && err == nil; i++ {
			err = replies[i].Info(info)
		}
		return err
	})
	if err != nil {
		return position{}, fmt.Errorf("%s cannot be asked: %w", addr, err)
	}
	n := position{addr: addr, role: info["role"], runID: info["run_id"], linkUp: info["master_link_status"] == "up"}
	offset := info["master_repl_offset"]
	if n.role != "master" {
		offset = info["slave_repl_offset"]
	}
	n.offset, err = strconv.ParseInt(offset, 10, 64)
	return n, err
}

// tellSentinel sends one command to a Sentinel on a new connection.
func (g *Group) tellSentinel(ctx context.Context, addr string, words ...string) error {
	return g.peers.Visit(ctx, addr, g.conf.Login, askTime, func(c *node.Conn) error {
		_, err := c.Ask(words...)
		return err
	})
}

// sentinels returns those that count for this master: all but those of another group.
func (s *switchover) sentinels() []SentinelStats {
	var all []SentinelStats
	for _, w := range *s.g.watchers.Load() { // not Stats, which may leave out s.via for another address of the same Sentinel
		all = append(all, w.stats())
	}
	strangers := s.t.snapshot.Load().strangers
	return slices.DeleteFunc(all, func(seen SentinelStats) bool { return strangers[seen.Address] })
}

// check returns why a switchover cannot begin, and determines the nodes and the Sentinel that
// take part.
func (s *switchover) check(ctx context.Context) error {
	v := s.t.View()
	switch {
	case !v.Serving():
		return fmt.Errorf("the master is not served (%s): %s", v.State, v.Reason)
	case !v.Proven:
		return fmt.Errorf("%s has not proved its role to holdfast's own login (see redis.password): %s", v.Master, v.Reason)
	}
	s.old = v
	st := s.t.snapshot.Load()
	if st.Offset == 0 && st.LastProof.IsZero() {
		return fmt.Errorf("%s has not told its role yet", v.Master)
	}
	if err := s.checkSentinels(ctx, st); err != nil {
		return err
	}
	return s.checkNodes(ctx)
}

// checkSentinels requires that a majority answers, that all agree with the View, that none
// leads a failover, and that one of them has a quorum and can be told.
func (s *switchover) checkSentinels(ctx context.Context, st *MasterStats) error {
	if st.SightedSentinels < st.NeededSentinels {
		return fmt.Errorf("%d of %d Sentinels answer and %d are needed", st.SightedSentinels, st.KnownSentinels, st.NeededSentinels)
	}
	for _, seen := range s.sentinels() {
		for _, r := range seen.Masters {
			switch {
			case r.Name != s.Master || !r.Known || !seen.Connected:
			case r.Address != s.old.Master || r.Epoch != s.old.Epoch:
				return fmt.Errorf("the Sentinel %s names %s under epoch %d; holdfast serves %s under epoch %d", seen.Address, r.Address, r.Epoch, s.old.Master, s.old.Epoch)
			case r.Stage != "" || hasFlag(r.Flags, "failover_in_progress"):
				return fmt.Errorf("the Sentinel %s leads a failover already: failover-state %s", seen.Address, r.Stage)
			case strings.Contains(r.Flags, "_down"):
				return fmt.Errorf("the Sentinel %s considers %s down", seen.Address, r.Address)
			case s.via == "" && seen.Subscribed && !seen.Tilt:
				s.via = seen.Address
			}
		}
	}
	if s.via == "" {
		return errors.New("no Sentinel can run the failover: none both answers and sends its events")
	}
	if err := s.g.tellSentinel(ctx, s.via, "SENTINEL", "CKQUORUM", s.Master); err != nil {
		return fmt.Errorf("the Sentinel %s: %w", s.via, err)
	}
	s.say("Sentinels: %d of %d answer and agree on %s, epoch %d; %s is the one to be told", st.SightedSentinels, st.KnownSentinels, s.old.Master, s.old.Epoch, s.via)
	return nil
}

// checkNodes requires that the master proves its role now, and that each replica that Sentinel
// may choose answers, is linked to the master and not far behind.
func (s *switchover) checkNodes(ctx context.Context) (err error) {
	if s.master, err = s.p.replication(ctx, s.old.Master); err != nil {
		return err
	}
	if s.master.role != "master" {
		return fmt.Errorf("%s says role:%s", s.old.Master, s.master.role)
	}
	for _, r := range s.old.Replicas() {
		if r.Refused != "" {
			s.say("replica %s is left out, Sentinel would not choose it: %s", r.Address, r.Refused)
			continue
		}
		heir, err := s.p.replication(ctx, r.Address)
		switch {
		case err != nil:
			return fmt.Errorf("the replica %s may be chosen, but %w", r.Address, err)
		case heir.role != "slave" || !heir.linkUp:
			return fmt.Errorf("the replica %s may be chosen, but it says role:%s, link up %v", r.Address, heir.role, heir.linkUp)
		case s.master.offset-heir.offset > smallLag:
			return fmt.Errorf("the replica %s is %d bytes behind; at most %d are caught up with in time", r.Address, s.master.offset-heir.offset, smallLag)
		}
		s.heirs = append(s.heirs, heir)
		s.say("replica %s is online, %d bytes behind", r.Address, max(s.master.offset-heir.offset, 0))
	}
	if len(s.heirs) == 0 {
		return fmt.Errorf("no replica of %s can take over", s.old.Master)
	}
	if err := s.checkHeir(); err != nil {
		return err
	}
	if err := s.awaitAcquainted(ctx); err != nil {
		return err
	}
	if !s.FenceWriters {
		s.say("only writes through this holdfast are stopped, not those through another one or directly to the master (--fence-writers)")
	}
	return nil
}

// acquaintTime is how long a Sentinel may take to update what it knows about a replica: it asks
// every ten seconds.
const acquaintTime = 12 * time.Second

// awaitAcquainted waits until every Sentinel knows that the replicas are replicas. One that was
// recently master, and is still considered to be, could be demoted between its promotion and
// the announcement.
func (s *switchover) awaitAcquainted(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, acquaintTime)
	defer cancel()
	for said := ""; ; {
		by, of := s.mistaken()
		if by == "" {
			return nil
		}
		if said == "" {
			said = by
			s.say("Sentinel %s still takes %s for a master, as it was before the last failover, and could undo its promotion; waiting for this Sentinel", by, of)
		}
		if s.DryRun || !pause(ctx, askAgain, nil) {
			return fmt.Errorf("the Sentinel %s still considers %s a master; try again in a few seconds", by, of)
		}
	}
}

// mistaken returns a Sentinel that considers one of the possible heirs to be a master, and that
// replica.
func (s *switchover) mistaken() (by, of string) {
	for _, seen := range s.sentinels() {
		for _, r := range seen.Masters {
			for _, replica := range r.Replicas {
				if r.Name == s.Master && seen.Connected && replica.Role == "master" &&
					slices.ContainsFunc(s.heirs, func(n position) bool { return n.addr == replica.Address }) {
					return seen.Address, replica.Address
				}
			}
		}
	}
	return "", ""
}
