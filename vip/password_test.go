//go:build linux

package vip

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/redistest"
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

// outlastMasterDown waits until a backup that ignored the other password would have taken over.
func outlastMasterDown(t *testing.T, backup *testNode) {
	t.Helper()
	before := backup.stats(t).Rejected[string(badPassword)]
	backup.awaitStats(t, "five adverts with another password", func(s Stats) bool { return s.Rejected[string(badPassword)] >= before+5 })
}

func TestRollingPasswordChangeKeepsOneOwner(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const owner, backup = 0, 1
	for name, c := range map[string]struct {
		method   string
		first    int
		from, to config.Secret
	}{
		"file, owner first":     {"file", owner, "old", "new"},
		"file, backup first":    {"file", backup, "old", "new"},
		"reload, owner first":   {"reload", owner, "old", "new"},
		"reload, backup first":  {"reload", backup, "old", "new"},
		"restart, owner first":  {"restart", owner, "old", "new"},
		"restart, backup first": {"restart", backup, "old", "new"},
		"add":                   {"reload", owner, "", "new"},
		"remove":                {"reload", owner, "old", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 2)
			owners, start, dir := l.WatchOwners(t, virtualAddr4), time.Now(), t.TempDir()
			var nodes [2]*testNode
			setPassword := func(i int, password config.Secret) {
				v := slowMulticast.vipConfig(l, 100)
				v.Password, v.Preempt = password, false
				if c.method == "file" {
					v.PasswordFile = filepath.Join(dir, l.Nodes[i].Name)
					if err := os.WriteFile(v.PasswordFile, []byte(password), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				switch {
				case nodes[i] == nil:
					nodes[i] = startNode(t, l.Nodes[i], nodeOptions{}, v)
				case c.method == "reload":
					nodes[i].sendCommand(t, "reload password="+string(password))
				case c.method == "restart":
					nodes[i].Stop(t)
					owners.Await(t, l.Nodes[1-i].Name)
					nodes[i] = startNode(t, l.Nodes[i], nodeOptions{}, v)
				}
			}
			// backupAfter returns the backup once node i has its new password.
			backupAfter := func(i int) *testNode {
				if c.method == "restart" {
					return nodes[i]
				}
				return nodes[backup]
			}
			awaitAgreement := func(n *testNode) {
				before := n.stats(t)
				n.awaitStats(t, "an accepted advert", func(s Stats) bool { return s.Received-sum(s.Rejected) > before.Received-sum(before.Rejected) })
			}
			setPassword(owner, c.from)
			owners.Await(t, "n1")
			setPassword(backup, c.from)
			awaitAgreement(nodes[backup])

			setPassword(c.first, c.to)
			outlastMasterDown(t, backupAfter(c.first))
			setPassword(1-c.first, c.to)
			awaitAgreement(backupAfter(1 - c.first))
			if d := owners.OverlapTime(start); d > 0 {
				t.Errorf("two owners for %v", d)
			}
			if n := owners.Moves(start); c.method != "restart" && n != 1 {
				t.Errorf("the address was taken %d times, want once", n)
			}
		})
	}
}

// keepalived discards adverts with another password and takes the address, so holdfast gives way
// despite its higher priority until the passwords match.
func TestKeepalivedWithOtherPasswordBecomesOnlyOwner(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	l := lan.New(t, 2)
	redistest.RequirePrograms(t, "keepalived")
	owners := l.WatchOwners(t, virtualAddr4)
	n := startNode(t, l.Nodes[0], nodeOptions{}, slowMulticast.vipConfig(l, 200))
	owners.Await(t, "n1")
	k := slowMulticast.keepalivedConfig(l, l.Nodes[1], 100)
	k.Password = "another"
	l.Nodes[1].StartKeepalived(t, k)
	owners.Await(t, "n2")
	n.AwaitOutput(t, `"reason":"password"`)

	start := time.Now()
	n.sendCommand(t, "reload")
	outlastMasterDown(t, n)
	if owners.Moves(start) > 0 {
		t.Error("holdfast preempted a master that discards its adverts")
	}
	n.sendCommand(t, "reload password=another")
	owners.Await(t, "n1")
}
