package sentinel

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/sentinel/internal/machine"
)

// Sentinel promotes the replica with the lowest replica-priority, which it reads every ten seconds.
// The target replica is therefore given the lowest priority for the switchover, and its original
// priority is restored afterwards.
const (
	targetPriority  = 1 // 0 would mean "never promote"
	prioritySetting = "replica-priority"
)

// matchesAddr reports whether name, a host:port or just a host, refers to addr.
func matchesAddr(addr, name string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return strings.EqualFold(addr, name) || strings.EqualFold(host, strings.Trim(name, "[]"))
}

// checkTarget finds the requested replica among the candidates and checks that it can be preferred.
func (s *switchover) checkTarget(plan machine.Plan) error {
	if s.To == "" {
		return nil
	}
	var eligible, matches []string
	for _, r := range plan.Candidates {
		if plan.Refused[r.Addr] != "" {
			continue
		}
		eligible = append(eligible, r.Addr)
		names := append([]string{r.Addr, r.Announced}, s.g.resolver.Aliases(r.Addr)...)
		if r.Addr == s.target || s.target == "" && slices.ContainsFunc(names, func(name string) bool { return matchesAddr(name, s.To) }) {
			matches = append(matches, r.Addr)
		}
	}
	switch {
	case len(matches) == 0:
		return fmt.Errorf("%s is not a replica that can take over; eligible replicas: %s", s.To, strings.Join(eligible, ", "))
	case len(matches) > 1:
		return fmt.Errorf("%s matches both %s and %s; specify the port", s.To, matches[0], matches[1])
	}
	s.target = matches[0]
	if lowest, replicaAddr := s.lowestOtherPriority(); lowest <= targetPriority {
		return fmt.Errorf("cannot make Sentinel prefer %s: %s already has %s %d, the best possible; set that to 2 or more", s.target, replicaAddr, prioritySetting, lowest)
	}
	return nil
}

// lowestOtherPriority returns the lowest nonzero priority among the other replicas, and the replica
// that has it.
func (s *switchover) lowestOtherPriority() (lowest int, replicaAddr string) {
	lowest = machine.DefaultPriority + 1
	replicas := slices.Clone(s.oldView.Replicas()) // as the Sentinels know them
	for _, c := range s.candidates {
		replicas = append(replicas, Replica{Address: c.Addr, Priority: c.Priority})
	}
	for _, r := range replicas {
		if r.Address != s.target && r.Priority != 0 && r.Priority < lowest {
			lowest, replicaAddr = r.Priority, r.Address
		}
	}
	return lowest, replicaAddr
}

// preferTarget makes Sentinel prefer the target. It runs before any command is held.
func (s *switchover) preferTarget(ctx context.Context) error {
	original, err := s.configGet(ctx, s.target, prioritySetting)
	if err != nil {
		return err
	}
	if original != strconv.Itoa(targetPriority) {
		s.progressf("if holdfast is killed now, restore the setting manually on %s: CONFIG SET %s %s", s.target, nameIn(s.master.Version, prioritySetting), original)
		s.undo = append(s.undo, func() { s.restorePriority(original) })
		if err := s.configSet(ctx, s.target, prioritySetting, strconv.Itoa(targetPriority)); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, machine.InfoRefreshTime+queryTimeout)
	defer cancel()
	for setAt := time.Now(); !s.isTargetPreferred(setAt); {
		if v := s.t.View(); v != s.oldView { // a request after a crash needs the lease
			return fmt.Errorf("master %s is no longer available: %s", s.oldView.Master, v.Reason)
		}
		if !sleep(ctx, retryInterval, nil) {
			return fmt.Errorf("timed out waiting for Sentinel %s to see the new replica-priority of %s", s.via, s.target)
		}
	}
	s.progressf("preferred: Sentinel %s will promote %s", s.via, s.target)
	return nil
}

// isTargetPreferred reports whether the Sentinel that will run the failover knows the priority that the
// target has had since setAt. It does not show that for a hidden replica, so then only time tells.
func (s *switchover) isTargetPreferred(setAt time.Time) bool {
	for _, n := range s.t.snapshot.Load().Nodes {
		if listing, listed := n.ListingOf(s.via); listed && n.Address == s.target {
			return listing.Priority == targetPriority
		}
	}
	hidden := slices.ContainsFunc(s.candidates, func(c machine.Probe) bool { return c.Addr == s.target && c.Hidden })
	return hidden && time.Since(setAt) >= machine.InfoRefreshTime
}

// restorePriority restores the target's priority, unless it has been changed by someone else. A
// promotion by Sentinel saves the temporary priority in the node's configuration file, so the file
// is rewritten too.
func (s *switchover) restorePriority(original string) {
	owns := func(current string) bool { return current == strconv.Itoa(targetPriority) }
	s.restoreSetting(s.target, prioritySetting, original, owns, func(current, role string) bool { return current == original && role == "master" })
}
