//go:build linux

package vip

import (
	"fmt"
	"testing"
	"time"
)

var equalPriorities = []int{100, 100}

// routerPairs pairs holdfast with itself and with keepalived, in either order.
var routerPairs = [][]routerImpl{{implHoldfast, implHoldfast}, {implHoldfast, implKeepalived}, {implKeepalived, implHoldfast}}

// With equal priorities the current master stays master, whichever node has the greater address.
func TestEqualPriorityDoesNotPreempt(t *testing.T) {
	t.Parallel()
	for _, impls := range routerPairs {
		t.Run(fmt.Sprint(impls), func(t *testing.T) {
			s := startEnvWithPriorities(t, mediumMulticast, equalPriorities, impls...)
			if n := s.nodes[1]; n != nil {
				start := time.Now()
				n.awaitStats(t, "adverts from the master for longer than Master_Down_Interval", func(st Stats) bool {
					return st.Peer != nil && st.Peer.Heard.Sub(start) > s.variant.masterDownInterval(100)
				})
			} else {
				before := s.nodes[0].stats(t)
				s.nodes[0].awaitStats(t, "five more adverts sent", func(st Stats) bool { return st.Sent > before.Sent+4 })
			}
			if m := s.owners.Moves(time.Time{}); m != 1 {
				t.Errorf("address moved %d times, want 1", m)
			}
		})
	}
}

// If two nodes with equal priorities are both master, the one with the greater address wins, and
// the clients follow.
func TestEqualPriorityGreaterAddressWins(t *testing.T) {
	t.Parallel()
	for _, w := range []variant{fastMulticast, fastUnicast, fastUnicast6} {
		for _, impls := range routerPairs {
			t.Run(fmt.Sprintf("%v/%v", w, impls), func(t *testing.T) {
				s := startEnvWithPriorities(t, w, equalPriorities, impls...)
				s.IsolateNodes(t)
				s.owners.Await(t, "n1", "n2")
				joined := time.Now()
				s.ReconnectNodes(t)
				s.awaitOwner(t, "n2")
				s.checkNewConns(t, "n2")
				wait(time.Second) // an outage may still begin
				if o := s.probe.LongestOutage(joined); o > time.Second {
					t.Errorf("outage = %v, want at most 1s", o)
				}
			})
		}
	}
}

// A master is frozen for longer than its lease, and a node with the same priority takes over. When
// the old master resumes, it becomes a backup and does not take the addresses back.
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
			// It either steps down for the queued adverts or detects the stall itself.
			s.nodes[0].awaitStats(t, "backup state, with adverts for longer than Master_Down_Interval", func(st Stats) bool {
				return st.State == Backup && st.Since.After(start) && st.Peer != nil &&
					st.Peer.Heard.Sub(st.Since) > s.variant.masterDownInterval(100)
			})
			s.awaitOwner(t, "n2")
			s.checkOverlap(t, start, 0)
			s.checkNewConns(t, "n2")
			if m := s.owners.Moves(start); m != 1 {
				t.Errorf("address moved %d times, want 1", m)
			}
		})
	}
}

// A backup that was frozen for longer than Master_Down_Interval has processed no adverts in that
// time. It restarts its timer instead of taking over.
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
			s.nodes[1].awaitStats(t, "adverts from the master for longer than Master_Down_Interval", func(st Stats) bool {
				return st.Peer != nil && st.Peer.Heard.Sub(thawed) > s.variant.masterDownInterval(150)
			})
			if st := s.nodes[1].stats(t); st.Transitions[Master] > 0 || s.owners.Moves(start) > 0 {
				t.Errorf("backup took over; stats = %+v", st)
			}
		})
	}
}
