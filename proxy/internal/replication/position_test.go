package replication

import (
	"testing"
	"time"
)

// Replies to INFO replication of Redis 7.0 (a master), Redis 8.0 and Valkey 9.1 (replicas).
const (
	infoMaster = "$500\r\n# Replication\r\nrole:master\r\nconnected_slaves:1\r\nslave0:ip=127.0.0.1,port=21001,state=online,offset=1000,lag=0\r\n" +
		"master_failover_state:no-failover\r\nmaster_replid:b33707727c49d091250051843731f138db3f9817\r\nmaster_replid2:9337128edc60e61464afce74b144614a6ec78db9\r\n" +
		"master_repl_offset:1042\r\nsecond_repl_offset:951\r\nrepl_backlog_active:1\r\n\r\n"
	infoReplica = "=600\r\ntxt:# Replication\r\nrole:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:21000\r\nmaster_link_status:up\r\nmaster_last_io_seconds_ago:0\r\n" +
		"master_sync_in_progress:0\r\nslave_read_repl_offset:1042\r\nslave_repl_offset:1000\r\nslave_priority:100\r\nslave_read_only:1\r\nconnected_slaves:0\r\n" +
		"master_replid:b33707727c49d091250051843731f138db3f9817\r\nmaster_replid2:0000000000000000000000000000000000000000\r\nmaster_repl_offset:1042\r\nsecond_repl_offset:-1\r\n\r\n"
)

func TestParseReplicationInfo(t *testing.T) {
	const ID, PrevID = 0xb33707727c49d091, 0x9337128edc60e614
	for reply, want := range map[string]Info{
		infoMaster:  {Position: Position{ID, 1042}, PrevID: PrevID, switchOffset: 951, IsMaster: true},
		infoReplica: {Position: Position{ID, 1000}, switchOffset: -1},
	} {
		if info, ok := ParseInfo([]byte(reply)); !ok || info != want {
			t.Errorf("ParseInfo = %+v, %v; want %+v", info, ok, want)
		}
	}
	for _, reply := range []string{"-NOPERM no\r\n", "$0\r\n\r\n", "$13\r\n# Replication\r\n", "+OK\r\n"} {
		if info, ok := ParseInfo([]byte(reply)); ok {
			t.Errorf("ParseInfo(%q) = %+v, want failure", reply, info)
		}
	}
}

// TestReplicationInfoCoversPosition checks whether a replica has all the data that a client has
// already seen. Replication stream 2 continues stream 1 from offset 951.
func TestReplicationInfoCoversPosition(t *testing.T) {
	for name, c := range map[string]struct {
		info Info
		pos  Position
		want bool
	}{
		"nothing seen":                    {Info{Position: Position{1, 0}}, Position{}, true},
		"unknown position":                {Info{Position: Position{1, 1000}}, Unknown, false},
		"same offset":                     {Info{Position: Position{1, 900}}, Position{1, 900}, true},
		"replica behind":                  {Info{Position: Position{1, 899}}, Position{1, 900}, false},
		"position before failover":        {Info{Position: Position{2, 1200}, PrevID: 1, switchOffset: 951}, Position{1, 950}, true},
		"position lost in failover":       {Info{Position: Position{2, 1200}, PrevID: 1, switchOffset: 951}, Position{1, 951}, false},
		"replica missed the failover":     {Info{Position: Position{1, 980}}, Position{2, 960}, false},
		"unrelated stream":                {Info{Position: Position{3, 1200}, switchOffset: -1}, Position{1, 10}, false},
		"before failover, replica behind": {Info{Position: Position{2, 940}, PrevID: 1, switchOffset: 951}, Position{1, 950}, false},
	} {
		if got := c.info.Covers(c.pos); got != c.want {
			t.Errorf("%s: covers = %v, want the opposite", name, got)
		}
	}
}

// TestReplicaLagEstimate checks that the lag estimate stays close to the real lag, so that few
// reads reach the replica too early.
func TestReplicaLagEstimate(t *testing.T) {
	const lag = 5 * time.Millisecond
	estimate, staleReplies := Lag(0), 0
	for age := time.Duration(0); age < time.Second; age += 100 * time.Microsecond {
		if age%(100*time.Millisecond) == 0 {
			estimate.Decay()
		}
		sinceWrite := age % (10 * time.Millisecond)
		if sinceWrite < time.Duration(estimate) {
			continue // the read goes to the master
		}
		if sinceWrite < lag {
			staleReplies++
			estimate.Raise(sinceWrite)
		}
	}
	if staleReplies > 300 || time.Duration(estimate) > 2*lag {
		t.Errorf("%d stale replies, estimated lag %v; want at most 300 and twice the real lag", staleReplies, time.Duration(estimate))
	}
	t.Logf("%d stale replies, estimated lag %v", staleReplies, time.Duration(estimate))
}
