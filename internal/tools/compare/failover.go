package compare

import (
	"fmt"
	"net"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// applyAdminCommands runs commands on all servers and marks them as needing a reset.
func (s *side) applyAdminCommands(commands []Command) error {
	s.reconfigured = true
	return s.doAll(commands...)
}

// runFailoverStep starts a failover, sends the step's commands (if any) while it is in progress,
// and then completes or aborts it.
//
// The direct side has no failover. For a completed one it imitates the visible effects: watched
// keys count as modified, and client-side caches are invalidated.
func (env *testEnv) runFailoverStep(step Step, timeout time.Duration) (want, got *outcome, err error) {
	s, clientStep := env.proxied, Step{Client: step.Client, SplitSeed: step.SplitSeed, Commands: step.Commands}
	if _, err := s.client(step.Client); err != nil {
		return nil, nil, err
	}
	if err := env.beginFailover(); err != nil {
		return nil, nil, err
	}
	if err := s.send(clientStep); err != nil {
		return nil, nil, err
	}
	if step.Event == eventAbortedFailover {
		env.setFailoverState("")
		env.sentinel.Publish("-failover-abort-no-good-slave", "master "+masterName+" "+hostSpacePort(s.masterAddr()))
	} else if err := env.promote(); err != nil {
		return nil, nil, err
	}
	if err := env.awaitView(timeout, func(v *sentinel.View) bool { return v.Serving() && v.Master == s.masterAddr() }); err != nil {
		return nil, nil, err
	}
	if step.Event == eventFailover {
		if _, err := env.direct.doMaster(touchAllKeys...); err != nil {
			return nil, nil, err
		}
	}
	if want, err = env.direct.runDirect(clientStep); err != nil {
		return nil, nil, err
	}
	got, err = env.proxied.awaitOutcome(want, timeout)
	return want, got, err
}

// beginFailover makes the Sentinel announce that it leads a failover, and waits until holdfast has
// fenced the master.
func (env *testEnv) beginFailover() error {
	if err := env.proxied.awaitSync(); err != nil {
		return err
	}
	env.setFailoverState("select_slave")
	masterInfo := "master " + masterName + " " + hostSpacePort(env.proxied.masterAddr())
	env.sentinel.Publish("+new-epoch", fmt.Sprint(env.epoch+1))
	env.sentinel.Publish("+try-failover", masterInfo)
	env.sentinel.Publish("+elected-leader", masterInfo)
	env.sentinel.Publish("+failover-state-select-slave", masterInfo)
	return env.awaitView(serverTimeout, func(v *sentinel.View) bool { return v.State == sentinel.Fenced })
}

// promote makes the replica on the proxied side the master, as SENTINEL FAILOVER would.
func (env *testEnv) promote() error {
	s := env.proxied
	old, next := s.cluster.Nodes[s.master], s.cluster.Nodes[1-s.master]
	if err := s.awaitSync(); err != nil {
		return err
	}
	if _, err := s.admins[1-s.master].roundTrip(1, Command{"REPLICAOF", "NO", "ONE"}); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(next.Addr)
	if _, err := s.doMaster(Command{"REPLICAOF", host, port}, Command{"CLIENT", "KILL", "TYPE", "normal"}, Command{"CLIENT", "KILL", "TYPE", "pubsub"}); err != nil {
		return err
	}
	s.master = 1 - s.master
	env.epoch++
	env.setFailoverState("")
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName].Replicas = []redistest.PeerState{{Addr: old.Addr, ID: "0"}}
	})
	env.sentinel.SwitchMaster(masterName, next.Addr, env.epoch)
	return nil
}

// awaitVerifiedMaster makes holdfast notice that the password of an earlier scenario is gone.
// Otherwise its View could change just as a client is killed, and it would keep that client.
func (env *testEnv) awaitVerifiedMaster() error {
	return env.awaitView(serverTimeout, func(v *sentinel.View) bool {
		if !v.Proven {
			env.tracker.Doubt(v, "the servers were reset")
		}
		return v.Proven
	})
}

// awaitView waits until holdfast's View satisfies cond.
func (env *testEnv) awaitView(timeout time.Duration, cond func(*sentinel.View) bool) error {
	for deadline := time.Now().Add(timeout * 4); !cond(env.tracker.View()); pollConns(nil, 0, time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("holdfast did not follow the failover: %s", env.tracker.View().Reason)
		}
	}
	return nil
}

func (env *testEnv) setFailoverState(state string) {
	env.sentinel.Update(func(st *redistest.SentinelState) {
		m := st.Masters[masterName]
		delete(m.Fields, "failover-state")
		m.Flags = "master"
		if state != "" {
			m.Fields["failover-state"] = state
			m.Flags = "master,failover_in_progress"
		}
	})
}

func hostSpacePort(addr string) string { return strings.Replace(addr, ":", " ", 1) }

// touchAllKeys marks every key that a scenario can use as modified, without changing its value.
var touchAllKeys = func() (all []Command) {
	touch := Command{"EVAL", `for _, k in ipairs(KEYS) do
		local left = redis.call('PTTL', k)
		if left == -2 then redis.call('SET', k, '') redis.call('DEL', k)
		else redis.call('PEXPIRE', k, 100000) if left == -1 then redis.call('PERSIST', k) end end
	end`, "0"}
	for _, kind := range []string{"$str", "$list", "$hash", "$set", "$zset", "$stream"} {
		touch = append(touch, placeholders[kind]...)
	}
	touch = append(touch, "nothing")
	touch[2] = fmt.Sprint(len(touch) - 3)
	for _, db := range []string{"1", "9", "15", "0"} {
		all = append(all, Command{"SELECT", db}, touch)
	}
	// FLUSHDB, even of an unused database, invalidates all client-side caches.
	return append(all, Command{"SELECT", "7"}, Command{"FLUSHDB"}, Command{"SELECT", "0"})
}()
