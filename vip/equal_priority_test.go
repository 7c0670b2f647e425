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
			env := startEnvWithPriorities(t, mediumMulticast, equalPriorities, impls...)
			if n := env.nodes[1]; n != nil {
				start := time.Now()
				n.awaitStats(t, "adverts from the master for longer than Master_Down_Interval", func(st Stats) bool {
					return st.Peer != nil && st.Peer.Heard.Sub(start) > env.variant.masterDownInterval(100)
				})
			} else {
				before := env.nodes[0].stats(t)
				env.nodes[0].awaitStats(t, "five more adverts sent", func(st Stats) bool { return st.Sent > before.Sent+4 })
			}
			if moves := env.owners.Moves(time.Time{}); moves != 1 {
				t.Errorf("address moved %d times, want 1", moves)
			}
		})
	}
}

// If two nodes with equal priorities are both master, the one with the greater address wins, and
// the clients follow.
func TestEqualPriorityGreaterAddressWins(t *testing.T) {
	t.Parallel()
	for _, vr := range []variant{fastMulticast, fastUnicast, fastUnicast6} {
		for _, impls := range routerPairs {
			t.Run(fmt.Sprintf("%v/%v", vr, impls), func(t *testing.T) {
				env := startEnvWithPriorities(t, vr, equalPriorities, impls...)
				env.IsolateNodes(t)
				env.owners.Await(t, "n1", "n2")
				joined := time.Now()
				env.ReconnectNodes(t)
				env.awaitOwner(t, "n2")
				env.checkNewConns(t, "n2")
				wait(time.Second) // an outage may still begin
				if outage := env.probe.LongestOutage(joined); outage > time.Second {
					t.Errorf("outage = %v, want at most 1s", outage)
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
			env := startEnvWithPriorities(t, slowMulticast, equalPriorities, implHoldfast, peer)
			start := time.Now()
			env.procs[0].Freeze()
			env.awaitOwner(t, "n2")
			env.procs[0].Thaw()
			// It either steps down for the queued adverts or detects the stall itself.
			env.nodes[0].awaitStats(t, "backup state, with adverts for longer than Master_Down_Interval", func(st Stats) bool {
				return st.State == Backup && st.Since.After(start) && st.Peer != nil &&
					st.Peer.Heard.Sub(st.Since) > env.variant.masterDownInterval(100)
			})
			env.awaitOwner(t, "n2")
			env.checkOverlap(t, start, 0)
			env.checkNewConns(t, "n2")
			if moves := env.owners.Moves(start); moves != 1 {
				t.Errorf("address moved %d times, want 1", moves)
			}
		})
	}
}

// A backup that was frozen for longer than Master_Down_Interval has processed no adverts in that
// time. It restarts its timer instead of taking over.
func TestFrozenBackupDoesNotTakeOver(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, masterImpl := range []routerImpl{implHoldfast, implKeepalived} {
		t.Run(string(masterImpl), func(t *testing.T) {
			env := startEnv(t, mediumMulticast, masterImpl, implHoldfast)
			start := time.Now()
			env.procs[1].Freeze()
			wait(2 * env.variant.masterDownInterval(150))
			env.procs[1].Thaw()
			thawed := time.Now()
			env.nodes[1].awaitStats(t, "adverts from the master for longer than Master_Down_Interval", func(st Stats) bool {
				return st.Peer != nil && st.Peer.Heard.Sub(thawed) > env.variant.masterDownInterval(150)
			})
			if st := env.nodes[1].stats(t); st.Transitions[Master] > 0 || env.owners.Moves(start) > 0 {
				t.Errorf("backup took over; stats = %+v", st)
			}
		})
	}
}
