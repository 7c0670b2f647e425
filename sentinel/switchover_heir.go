package sentinel

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"holdfast/node"
)

// Sentinel decides which replica is promoted: the one with the lowest replica-priority, which
// it asks for every ten seconds. So the wanted replica gets the lowest priority before the
// switchover, and its previous one afterwards.
const (
	heirPriority   = 1 // 0 means never to be promoted
	priorityOfNode = "replica-priority"
)

// called reports whether name means the node at addr: it is host:port, or the host alone.
func called(addr, name string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return strings.EqualFold(addr, name) || strings.EqualFold(host, strings.Trim(name, "[]"))
}

// checkHeir finds the requested replica among those that can take over.
func (s *switchover) checkHeir() error {
	if s.To == "" {
		return nil
	}
	var can []string
	for _, r := range s.heirs {
		can = append(can, r.addr)
		if called(r.addr, s.To) || slices.ContainsFunc(s.g.book.aliases(r.addr), func(alias string) bool { return called(alias, s.To) }) {
			if s.heir != "" {
				return fmt.Errorf("%s is both %s and %s; say which port", s.To, s.heir, r.addr)
			}
			s.heir = r.addr
		}
	}
	if s.heir == "" {
		return fmt.Errorf("%s is not a replica that can take over; these can: %s", s.To, strings.Join(can, ", "))
	}
	if others, by := s.rivals(); others <= heirPriority {
		return fmt.Errorf("%s cannot be preferred: %s has %s %d, and none is lower; set it to 2 or more", s.heir, by, priorityOfNode, others)
	}
	return nil
}

// rivals returns the lowest priority of the other replicas, and which one has it.
func (s *switchover) rivals() (lowest int, by string) {
	lowest = usualPriority + 1
	for _, r := range s.old.Replicas() {
		if r.Address != s.heir && r.Priority != 0 && r.Priority < lowest {
			lowest, by = r.Priority, r.Address
		}
	}
	return lowest, by
}

// prefer makes Sentinel choose the heir, before any command has to wait.
func (s *switchover) prefer(ctx context.Context) error {
	was, err := s.setting(ctx, s.heir, priorityOfNode)
	if err != nil {
		return err
	}
	if was != strconv.Itoa(heirPriority) {
		s.say("should holdfast be killed now, put back by hand on %s: CONFIG SET %s %s", s.heir, priorityOfNode, was)
		s.undo = append(s.undo, func() { s.putBackPriority(was) })
		if err := s.prioritize(ctx, strconv.Itoa(heirPriority)); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, acquaintTime)
	defer cancel()
	for s.priorityAtSentinel() != heirPriority {
		if !pause(ctx, askAgain, nil) {
			return fmt.Errorf("the Sentinel %s has not noticed that %s is preferred", s.via, s.heir)
		}
	}
	s.say("preferred: Sentinel %s will promote %s", s.via, s.heir)
	return nil
}

// priorityAtSentinel returns the heir's priority as known to the Sentinel that will choose.
func (s *switchover) priorityAtSentinel() int {
	for _, seen := range s.sentinels() {
		for _, r := range seen.Masters {
			for _, replica := range r.Replicas {
				if seen.Address == s.via && r.Name == s.Master && replica.Address == s.heir {
					return replica.Priority
				}
			}
		}
	}
	return 0
}

func (s *switchover) prioritize(ctx context.Context, value string) error {
	return s.on(ctx, s.heir, func(c *node.Conn) error {
		_, err := c.Ask("CONFIG", "SET", priorityOfNode, value)
		return err
	})
}

// putBackPriority restores the heir's priority, unless somebody has set another one. When
// Sentinel promotes a replica it makes it write its configuration file, so that is written again.
func (s *switchover) putBackPriority(was string) {
	ctx, cancel := context.WithTimeout(context.Background(), handTime)
	defer cancel()
	for {
		now, err := s.setting(ctx, s.heir, priorityOfNode)
		if err == nil && now != strconv.Itoa(heirPriority) && now != was { // was: only the reply to an attempt may be lost
			s.sayLeft(s.heir, priorityOfNode, now)
			return
		}
		if err == nil {
			err = s.prioritize(ctx, was)
		}
		if err == nil {
			break
		}
		if !pause(ctx, askAgain, nil) {
			s.say("NOT put back, do it by hand on %s: CONFIG SET %s %s (%v)", s.heir, priorityOfNode, was, err)
			return
		}
	}
	if now, err := s.p.replication(ctx, s.heir); err == nil && now.role == "master" {
		s.rewrite(ctx, s.heir)
	}
	s.say("put back: %s %s on %s", priorityOfNode, was, s.heir)
}
