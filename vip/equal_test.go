//go:build linux

package vip

import (
	"fmt"
	"testing"
	"time"
)

var equalPriorities = []int{100, 100}

// routerPairs are the combinations in which holdfast meets itself and keepalived, as either node.
var routerPairs = [][]routerImpl{{implHoldfast, implHoldfast}, {implHoldfast, implKeepalived}, {implKeepalived, implHoldfast}}

// Of two nodes with the same priority, the master remains master, whichever has the greater
// address.
func TestEqualPriorityDoesNotPreempt(t *testing.T) {
	t.Parallel()
	for _, impls := range routerPairs {
		t.Run(fmt.Sprint(impls), func(t *testing.T) {
			s := startEnvWithPriorities(t, mediumMulticast, equalPriorities, impls...)
			if n := s.nodes[1]; n != nil {
				start := time.Now()
				n.awaitStats(t, "it hears the owner for longer than its patience", func(st Stats) bool {
					return st.Peer != nil && st.Peer.Heard.Sub(start) > s.variant.masterDownInterval(100)
				})
			} else {
				before := s.nodes[0].stats(t)
				s.nodes[0].awaitStats(t, "it advertises to the other", func(st Stats) bool { return st.Sent > before.Sent+4 })
			}
			if m := s.owners.Moves(time.Time{}); m != 1 {
				t.Errorf("the address has moved %d times", m)
			}
		})
	}
}

// If two nodes with the same priority are both master, the one with the greater address remains
// master, and the clients follow.
func TestEqualPriorityGreaterAddressWins(t *testing.T) {
	t.Parallel()
	for _, w := range []variant{fastMulticast, fastUnicast, fastUnicast6} {
		for _, impls := range routerPairs {
			t.Run(fmt.Sprintf("%v/%v", w, impls), func(t *testing.T) {
				s := startEnvWithPriorities(t, w, equalPriorities, impls...)
				s.Split(t)
				s.owners.Await(t, "n1", "n2")
				joined := time.Now()
				s.Join(t)
				s.awaitOwner(t, "n2")
				s.checkNewConns(t, "n2")
				wait(time.Second) // an outage may still begin
				if o := s.probe.Outage(joined); o > time.Second {
					t.Errorf("outage %v", o)
				}
			})
		}
	}
}

// A master was suspended for longer than its lease, and a node with the same priority took over.
// When it continues, it becomes a backup and does not take the addresses back.
func TestFrozenMasterResumesAsBackup(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, peer := range []routerImpl{implHoldfast, implKeepalived} {
		t.Run(string(peer), func(t *testing.T) {
			s := startEnvWithPriorities(t, slowMulticast, equalPriorities, implHoldfast, peer)
			start := time.Now()
			s.procs[0].Freeze()
			s.awaitOwner(t, "n2")
			s.procs[0].Thaw()
			// It yields to advertisements that it had not read yet, or notices the pause itself.
			s.nodes[0].awaitStats(t, "it hears the other for longer than its patience", func(st Stats) bool {
				return st.State == Backup && st.Since.After(start) && st.Peer != nil &&
					st.Peer.Heard.Sub(st.Since) > s.variant.masterDownInterval(100)
			})
			s.awaitOwner(t, "n2")
			s.checkOverlap(t, start, 0)
			s.checkNewConns(t, "n2")
			if m := s.owners.Moves(start); m != 1 {
				t.Errorf("the address has moved %d times", m)
			}
		})
	}
}

// A backup that was suspended for longer than it waits for the master has heard no
// advertisements in that time. It listens again before it takes over.
func TestFrozenBackupDoesNotTakeOver(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, owner := range []routerImpl{implHoldfast, implKeepalived} {
		t.Run(string(owner), func(t *testing.T) {
			s := startEnv(t, mediumMulticast, owner, implHoldfast)
			start := time.Now()
			s.procs[1].Freeze()
			wait(2 * s.variant.masterDownInterval(150))
			s.procs[1].Thaw()
			thawed := time.Now()
			s.nodes[1].awaitStats(t, "it hears the owner for longer than its patience", func(st Stats) bool {
				return st.Peer != nil && st.Peer.Heard.Sub(thawed) > s.variant.masterDownInterval(150)
			})
			if st := s.nodes[1].stats(t); st.Transitions[Master] > 0 || s.owners.Moves(start) > 0 {
				t.Errorf("it has been the owner: %+v", st)
			}
		})
	}
}
