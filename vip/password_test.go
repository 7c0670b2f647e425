//go:build linux

package vip

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast/internal/testkit/lan"
)

func TestPasswordFileIsReloaded(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 2)
	files := []string{filepath.Join(t.TempDir(), "password"), filepath.Join(t.TempDir(), "password")}
	write := func(node int, password string) {
		t.Helper()
		if err := os.WriteFile(files[node], []byte(password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var nodes []*testNode
	for i, h := range l.Nodes {
		v := slowMulticast.vipConfig(l, priorityOwner-100*i)
		v.PasswordFile = files[i]
		write(i, string(v.Password))
		nodes = append(nodes, startNode(t, h, nodeOptions{}, v))
	}
	master, backup := nodes[0], nodes[1]
	accepted := func(s Stats) uint64 { return s.Received - sum(s.Rejected) }
	backup.awaitStats(t, "an accepted advert", func(s Stats) bool { return accepted(s) > 0 })

	write(0, "another")
	before := backup.awaitStats(t, "the master to send the new password", func(s Stats) bool { return s.Rejected[string(badPassword)] > 0 })
	write(1, "another")
	backup.awaitStats(t, "the backup to accept the new password", func(s Stats) bool { return accepted(s) > accepted(before) })

	write(0, "more than 8 bytes")
	master.AwaitOutput(t, "longer than 8 bytes")
	before = backup.stats(t)
	after := backup.awaitStats(t, "more adverts", func(s Stats) bool { return s.Received > before.Received+1 })
	if sum(after.Rejected) != sum(before.Rejected) {
		t.Errorf("backup stats = %+v, want no new rejections: the master must keep its previous password", after)
	}
}
