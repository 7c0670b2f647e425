package proxy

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
	const replID, prevReplID = 0xb33707727c49d091, 0x9337128edc60e614
	for reply, want := range map[string]replicationInfo{
		infoMaster:  {replPosition: replPosition{replID, 1042}, prevReplID: prevReplID, switchOffset: 951, isMaster: true},
		infoReplica: {replPosition: replPosition{replID, 1000}, switchOffset: -1},
	} {
		if info, ok := parseReplicationInfo([]byte(reply)); !ok || info != want {
			t.Errorf("%+v %v, not %+v", info, ok, want)
		}
	}
	for _, reply := range []string{"-NOPERM no\r\n", "$0\r\n\r\n", "$13\r\n# Replication\r\n", "+OK\r\n"} {
		if info, ok := parseReplicationInfo([]byte(reply)); ok {
			t.Errorf("%q is %+v", reply, info)
		}
	}
}

// TestReplicationInfoCoversPosition: a replica may answer who has seen so much, or has not all of it. Stream 2 has
// continued stream 1 from offset 951 on.
func TestReplicationInfoCoversPosition(t *testing.T) {
	for name, c := range map[string]struct {
		info replicationInfo
		pos  replPosition
		want bool
	}{
		"nothing seen":                       {replicationInfo{replPosition: replPosition{1, 0}}, replPosition{}, true},
		"not known":                          {replicationInfo{replPosition: replPosition{1, 1000}}, unknownPosition, false},
		"the same":                           {replicationInfo{replPosition: replPosition{1, 900}}, replPosition{1, 900}, true},
		"behind":                             {replicationInfo{replPosition: replPosition{1, 899}}, replPosition{1, 900}, false},
		"before the failover":                {replicationInfo{replPosition: replPosition{2, 1200}, prevReplID: 1, switchOffset: 951}, replPosition{1, 950}, true},
		"lost in the failover":               {replicationInfo{replPosition: replPosition{2, 1200}, prevReplID: 1, switchOffset: 951}, replPosition{1, 951}, false},
		"since the failover, and it is not":  {replicationInfo{replPosition: replPosition{1, 980}}, replPosition{2, 960}, false},
		"another stream":                     {replicationInfo{replPosition: replPosition{3, 1200}, switchOffset: -1}, replPosition{1, 10}, false},
		"before the failover, and it behind": {replicationInfo{replPosition: replPosition{2, 940}, prevReplID: 1, switchOffset: 951}, replPosition{1, 950}, false},
	} {
		if got := c.info.covers(c.pos); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestReplicaLagEstimate: who is a bit too early is told so seldom.
func TestReplicaLagEstimate(t *testing.T) {
	const lag = 5 * time.Millisecond
	r, staleReplies := &replicaConn{}, 0
	for age := time.Duration(0); age < time.Second; age += 100 * time.Microsecond {
		if age%replicaRefreshInterval == 0 {
			r.decayLag()
		}
		sinceWrite := age % (10 * time.Millisecond)
		if sinceWrite < r.lag {
			continue // the master is asked
		}
		if sinceWrite < lag {
			staleReplies++
			r.raiseLag(sinceWrite)
		}
	}
	if staleReplies > 300 || r.lag > 2*lag {
		t.Errorf("%d answers were too old, and the lag is taken for %v", staleReplies, r.lag)
	}
	t.Logf("%d too old, %v", staleReplies, r.lag)
}
