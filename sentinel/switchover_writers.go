package sentinel

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"holdfast/node"
)

// minReplicas is the setting that stops writers: a master with fewer connected replicas refuses
// writes with NOREPLICAS. Everything else continues, so Sentinel notices nothing. (CLIENT PAUSE
// would also stop Sentinel's own PUBLISH.)
const minReplicas = "min-replicas-to-write"

// The value is a random number from leastFence on, which no operator would use. Redis cannot set
// it conditionally, so it serves as a test-and-set lock: the switchover that has replaced the
// operator's value owns the fence, whatever its number becomes, and alone lifts it. One that has
// replaced a fence must not write that back, because its owner may have ended by then.
const leastFence = 1 << 20

func isFence(value string) bool {
	n, _ := strconv.Atoi(value)
	return n >= leastFence
}

// fenceWriters makes the old master itself refuse writes until the setting is restored.
func (s *switchover) fenceWriters(ctx context.Context) error {
	if lag, err := s.setting(ctx, s.old.Master, "min-replicas-max-lag"); err != nil || lag == "0" {
		return fmt.Errorf("writers cannot be fenced: %s is off, min-replicas-max-lag is %q %v", minReplicas, lag, err)
	}
	was, err := s.setting(ctx, s.old.Master, minReplicas)
	if err != nil {
		return err
	}
	if isFence(was) {
		return s.fencedByAnother(was)
	}
	s.say("should holdfast be killed now, put back by hand on %s: CONFIG SET %s %s, then CONFIG REWRITE", s.old.Master, minReplicas, was)
	ours := strconv.Itoa(leastFence + rand.IntN(leastFence))
	owns := func(now string) bool { return now == ours } // all that is known if the reply is lost
	s.undo = append(s.undo, func() { s.putBackSetting(owns, was) })
	// The same transaction returns the previous value, because another holdfast may have set
	// its fence since.
	replaced, err := s.exchange(ctx, ours)
	if err != nil {
		return err
	}
	if isFence(replaced) {
		s.undo = s.undo[:len(s.undo)-1]
		return s.fencedByAnother(replaced)
	}
	owns, was = isFence, replaced
	s.say("covered are all writers: %s answers them NOREPLICAS (%s %s)", s.old.Master, minReplicas, ours)
	return nil
}

func (s *switchover) fencedByAnother(value string) error {
	return fmt.Errorf("%s has %s %s: the fence of another switchover, which is under way or was killed; "+
		"if there is none, put back by hand what its output said, by CONFIG SET", s.old.Master, minReplicas, value)
}

// exchange sets the fence to value and returns the previous value, in one transaction.
func (s *switchover) exchange(ctx context.Context, value string) (was string, err error) {
	err = s.on(ctx, s.old.Master, func(c *node.Conn) error {
		replies, err := c.Transact([]string{"CONFIG", "GET", minReplicas}, []string{"CONFIG", "SET", minReplicas, value})
		if err != nil {
			return err
		}
		got, err := replies[0].Fields()
		was = got[minReplicas]
		return err
	})
	return was, err
}

func (s *switchover) setting(ctx context.Context, addr, name string) (value string, err error) {
	err = s.on(ctx, addr, func(c *node.Conn) error {
		reply, err := c.Ask("CONFIG", "GET", name)
		if err != nil {
			return err
		}
		got, err := reply.Fields()
		if value = got[name]; err == nil && value == "" {
			err = errors.New("the master does not tell " + name)
		}
		return err
	})
	return value, err
}

// on holds a conversation with a node.
func (s *switchover) on(ctx context.Context, addr string, do func(*node.Conn) error) error {
	if err := s.p.visit(ctx, addr, do); err != nil {
		return fmt.Errorf("%s: %w", addr, err)
	}
	return nil
}

// putBackSetting restores the previous value, if the fence is still this switchover's. It tries
// for a while, even if ctx has ended. A demotion, by Sentinel or by holdfast, writes the fence
// to the node's configuration file, so that is written again.
func (s *switchover) putBackSetting(owns func(now string) bool, was string) {
	ctx, cancel := context.WithTimeout(context.Background(), handTime)
	defer cancel()
	for {
		now, err := s.setting(ctx, s.old.Master, minReplicas)
		if err == nil && !owns(now) {
			if s.saved && !isFence(now) {
				s.rewrite(ctx, s.old.Master)
			}
			s.sayLeft(s.old.Master, minReplicas, now)
			return
		}
		if err == nil {
			// If only the reply is lost, the next attempt may find the fence of a new owner.
			owns = func(later string) bool { return later == now }
			_, err = s.exchange(ctx, was)
		}
		if err == nil {
			break
		}
		if !pause(ctx, askAgain, nil) {
			s.say("NOT put back, do it by hand on %s: CONFIG SET %s %s, then CONFIG REWRITE (%v)", s.old.Master, minReplicas, was, err)
			return
		}
	}
	if now, err := s.p.replication(ctx, s.old.Master); s.saved || err == nil && now.role != "master" {
		s.rewrite(ctx, s.old.Master)
	}
	s.say("put back: %s %s on %s", minReplicas, was, s.old.Master)
}

func (s *switchover) sayLeft(addr, name, value string) {
	s.say("%s is %s on %s, but was not set by this switchover, which does not change it", name, value, addr)
}

// rewrite makes a node write its configuration file. Without a file, nothing needs to be corrected.
func (s *switchover) rewrite(ctx context.Context, addr string) {
	err := s.p.visit(ctx, addr, func(c *node.Conn) error {
		_, err := c.Ask("CONFIG", "REWRITE")
		return err
	})
	if err != nil && !strings.Contains(err.Error(), "without a config file") {
		s.say("the configuration file of %s may still have a setting of this switchover; send it CONFIG REWRITE (%v)", addr, err)
	}
}

// demote makes the old master a replica before its setting is restored: otherwise it would
// accept writes that will be lost. If the Sentinels do not agree in time, they will demote it.
func (s *switchover) demote(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handTime)
	defer cancel()
	for {
		of := s.agreed()
		if of != "" {
			out := s.p.demote(ctx, demotion{old: s.old.Master, by: s.t.View().Master, of: of, run: s.old.RunID, acked: s.acked})
			if out.objection != "" {
				s.say("%s is left to Sentinel: %s", s.old.Master, out.objection)
				return
			}
			if s.saved = out.told && out.unsaved == nil; out.err == nil {
				s.say("%s is a replica of %s", s.old.Master, of)
				if out.unsaved != nil {
					s.say("the demotion of %s is not saved (CONFIG REWRITE failed): it may restart as a master (%v)", s.old.Master, out.unsaved)
				}
				return
			}
		}
		if !pause(ctx, 20*time.Millisecond, nil) {
			s.say("%s is left to Sentinel, which will make it a replica in about 10 s; what is written to it until then is lost", s.old.Master)
			return
		}
	}
}

// agreed returns the new master as the Sentinels announce it, once all that answer agree and
// the failover is also over for its leader (see machine.demotion).
func (s *switchover) agreed() (announced string) {
	v := s.t.View()
	for _, seen := range s.sentinels() {
		for _, r := range seen.Masters {
			switch {
			case r.Name != s.Master || !r.Known || !seen.Connected:
			case !v.Serving() || !v.Proven || r.Address != v.Master || r.Epoch != v.Epoch || r.Stage != "":
				return ""
			default:
				announced = r.Announced
			}
		}
	}
	return announced
}
