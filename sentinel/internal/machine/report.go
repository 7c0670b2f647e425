package machine

import (
	"slices"
	"strconv"
	"time"

	"holdfast/internal/nodeinfo"
)

// Report is what one poll of one Sentinel returned about one master.
type Report struct {
	Via        string    // address of the watcher that polled
	ID         string    // the Sentinel's id; equal to via for old versions that have none
	RunID      string    // run id of the Sentinel process; "" if unknown
	StartedAt  time.Time // everything in the report is newer than this
	ReceivedAt time.Time

	UnknownMaster bool   // the Sentinel does not monitor this master
	Addr          string // dial address from GET-MASTER-ADDR-BY-NAME; "" if it cannot be resolved
	Epoch         uint64 // config-epoch from SENTINEL MASTER

	Announced     string // host:port of the master as the Sentinel announces it
	ResolveError  string // why addr is empty
	IsOwnListener bool   // addr is empty because it is one of holdfast's own listeners

	Flags         string // from SENTINEL MASTER, such as master,s_down
	FailoverState string // "" unless this Sentinel is leading a failover
	Tilt          bool   // the Sentinel is in TILT mode: it distrusts its clock and does not act
	Quorum        int
	DownAfter     time.Duration // down-after-milliseconds
	Pings         pingTimes
	Role          string    // that the master reported in its last INFO
	RoleSince     time.Time // see Report.RoleSince
	Replicas      []Replica
	unresolved    []Replica // listed too, but holdfast has no address for them
	NumReplicas   int       // including those that it does not list
	Peers         []Member  // the other Sentinels that it knows
	numForgotten  int       // how many of Peers the machine has added; see restoreForgottenPeers
	NoPeers       bool      // it knows no other Sentinel
	DownPeers     []string  // ids of the peers that it cannot reach
}

// seesMasterDown reports whether the Sentinel considers the master down. The flags of a Sentinel in
// TILT mode are ignored, because it distrusts its clock.
func (r Report) seesMasterDown() bool {
	flags := nodeinfo.ParseFlags(r.Flags)
	if r.FailoverState == "wait_start" { // on SENTINEL FAILOVER, Valkey 9 sets s_down until its next tick
		return !r.Tilt && flags.AgreedDown
	}
	return !r.Tilt && flags.Down
}

// hasConfig reports whether r has the address and epoch of c.
func (r Report) hasConfig(c MasterConfig) bool { return r.Addr == c.Addr && r.Epoch == c.Epoch }

// candidate returns the replica that this Sentinel has selected for promotion, or "".
func (r Report) candidate() string {
	for _, replica := range r.Replicas {
		if nodeinfo.ParseFlags(replica.Flags).Promoted {
			return replica.Address
		}
	}
	return ""
}

// replica returns the Sentinel's record of the replica at addr.
func (r Report) replica(addr string) (Replica, bool) {
	i := slices.IndexFunc(r.Replicas, func(listed Replica) bool { return listed.Address == addr })
	if i < 0 {
		return Replica{}, false
	}
	return r.Replicas[i], true
}

// ResolveFunc returns the address to dial for an announced host and port, or "".
type ResolveFunc func(host, port string) string

// ParseMaster parses the reply to SENTINEL MASTER. It ignores the address, because in the last
// states of a failover the leader reports the old address with the new epoch.
func (r *Report) ParseMaster(fields map[string]string) {
	r.Epoch, _ = strconv.ParseUint(fields["config-epoch"], 10, 64)
	r.NumReplicas, _ = strconv.Atoi(fields["num-slaves"])
	r.Quorum, _ = strconv.Atoi(fields["quorum"])
	if ms, err := strconv.ParseInt(fields["down-after-milliseconds"], 10, 64); err == nil {
		r.DownAfter = time.Duration(min(ms, int64(time.Hour/time.Millisecond))) * time.Millisecond
	}
	r.Pings, r.RoleSince = parsePingTimes(fields), r.parseRoleSince(fields)
	r.Role, r.Flags, r.FailoverState = fields["role-reported"], fields["flags"], fields["failover-state"]
	if r.FailoverState == "none" {
		r.FailoverState = ""
	}
}

// parseRoleSince returns when the Sentinel first saw a node in its role, or the zero time.
func (r *Report) parseRoleSince(fields map[string]string) time.Time {
	ms, err := strconv.ParseUint(fields["role-reported-time"], 10, 40)
	if err != nil {
		return time.Time{}
	}
	return r.ReceivedAt.Add(-time.Duration(ms) * time.Millisecond)
}

// ParsePeers parses the reply to SENTINEL SENTINELS. The list is capped, because every Sentinel is
// compared with the peers of all others.
func (r *Report) ParsePeers(list []map[string]string, resolve ResolveFunc) {
	r.NoPeers = len(list) == 0
	for _, fields := range list[:min(len(list), MaxSentinels)] {
		if addr := resolve(fields["ip"], fields["port"]); addr != "" {
			r.Peers = append(r.Peers, Member{Addr: addr, ID: fields["runid"], Announced: nodeinfo.Name(fields["ip"], fields["port"])})
		}
		if nodeinfo.ParseFlags(fields["flags"]).Down {
			r.DownPeers = append(r.DownPeers, fields["runid"])
		}
	}
}
