//go:build linux

package vip

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
)

// A hung notify command delays nothing: the master keeps advertising while it runs, and gives up
// the address immediately on shutdown. The last state is reported once the previous command has
// exited or was killed.
func TestHungNotifyCommandDelaysNothing(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	vr, dir := mediumMulticast, t.TempDir()
	owners := l.WatchOwners(t, virtualAddr4)
	high, low := vr.vipConfig(l, 200), vr.vipConfig(l, 100)
	high.NotifyMaster = config.Command{"sh", "-c", "touch " + filepath.Join(dir, "begun") + "; sleep 60 & wait"}
	high.NotifyStop = config.Command{"sh", "-c", "echo notified: $HOLDFAST_VIP_STATE; sleep 60 & wait"}
	n := startNode(t, l.Nodes[0], nodeOptions{}, high)
	owners.Await(t, "n1")
	n.awaitStats(t, "adverts to continue while the command hangs", func(st Stats) bool { return fileExists(dir, "begun") && st.Sent > 3 })
	startNode(t, l.Nodes[1], nodeOptions{}, low).awaitStats(t, "the backup to hear the master", func(st Stats) bool { return st.Received > 0 })
	stopped := time.Now()
	n.Signal(syscall.SIGTERM)
	owners.Await(t, "n2")
	if gap, skew := owners.UnownedTime(stopped), vr.masterDownInterval(100)-3*vr.interval; gap > skew+vr.interval {
		t.Errorf("address had no owner for %v, want about the backup's skew of %v", gap, skew)
	}
	n.AwaitOutput(t, `"state":"MASTER","said":""`)
	n.AwaitOutput(t, `"said":"notified: STOP"`)
}
