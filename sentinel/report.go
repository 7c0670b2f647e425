package sentinel

import (
	"slices"
	"strconv"
	"time"

	"holdfast/internal/nodeinfo"
)

// report is what one poll of one Sentinel returned about one master.
type report struct {
	via        string    // address of the watcher that polled
	id         string    // the Sentinel's id; equal to via for old versions that have none
	runID      string    // run id of the Sentinel process; "" if unknown
	startedAt  time.Time // everything in the report is newer than this
	receivedAt time.Time

	unknownMaster bool   // the Sentinel does not monitor this master
	addr          string // dial address from GET-MASTER-ADDR-BY-NAME; "" if it cannot be resolved
	epoch         uint64 // config-epoch from SENTINEL MASTER

	announced     string // host:port of the master as the Sentinel announces it
	resolveError  string // why addr is empty
	isOwnListener bool   // addr is empty because it is one of holdfast's own listeners

	flags         string // from SENTINEL MASTER, such as master,s_down
	failoverState string // "" unless this Sentinel is leading a failover
	tilt          bool   // the Sentinel is in TILT mode: it distrusts its clock and does not act
	quorum        int
	downAfter     time.Duration // down-after-milliseconds
	pings         pingTimes
	role          string    // that the master reported in its last INFO
	roleSince     time.Time // see Report.RoleSince
	replicas      []Replica
	numReplicas   int      // including those that it does not list
	peers         []member // the other Sentinels that it knows
	noPeers       bool     // it knows no other Sentinel
	downPeers     []string // ids of the peers that it cannot reach
}

// seesMasterDown reports whether the Sentinel considers the master down. The flags of a Sentinel in
// TILT mode are ignored, because it distrusts its clock.
func (r report) seesMasterDown() bool {
	return !r.tilt && nodeinfo.ParseFlags(r.flags).Down
}

// hasConfig reports whether r has the address and epoch of c.
func (r report) hasConfig(c masterConfig) bool { return r.addr == c.addr && r.epoch == c.epoch }

// candidate returns the replica that this Sentinel has selected for promotion, or "".
func (r report) candidate() string {
	for _, replica := range r.replicas {
		if nodeinfo.ParseFlags(replica.Flags).Promoted {
			return replica.Address
		}
	}
	return ""
}

// replica returns the Sentinel's record of the replica at addr.
func (r report) replica(addr string) (Replica, bool) {
	i := slices.IndexFunc(r.replicas, func(listed Replica) bool { return listed.Address == addr })
	if i < 0 {
		return Replica{}, false
	}
	return r.replicas[i], true
}

// resolveFunc returns the address to dial for an announced host and port, or "".
type resolveFunc func(host, port string) string

// parseMaster parses the reply to SENTINEL MASTER. It ignores the address, because in the last
// states of a failover the leader reports the old address with the new epoch.
func (r *report) parseMaster(fields map[string]string) {
	r.epoch, _ = strconv.ParseUint(fields["config-epoch"], 10, 64)
	r.numReplicas, _ = strconv.Atoi(fields["num-slaves"])
	r.quorum, _ = strconv.Atoi(fields["quorum"])
	if ms, err := strconv.ParseInt(fields["down-after-milliseconds"], 10, 64); err == nil {
		r.downAfter = time.Duration(min(ms, int64(time.Hour/time.Millisecond))) * time.Millisecond
	}
	r.pings, r.roleSince = parsePingTimes(fields), r.parseRoleSince(fields)
	r.role, r.flags, r.failoverState = fields["role-reported"], fields["flags"], fields["failover-state"]
	if r.failoverState == "none" {
		r.failoverState = ""
	}
}

// parseRoleSince returns when the Sentinel first saw a node in its role, or the zero time.
func (r *report) parseRoleSince(fields map[string]string) time.Time {
	ms, err := strconv.ParseUint(fields["role-reported-time"], 10, 40)
	if err != nil {
		return time.Time{}
	}
	return r.receivedAt.Add(-time.Duration(ms) * time.Millisecond)
}

// parsePeers parses the reply to SENTINEL SENTINELS. The list is capped, because every Sentinel is
// compared with the peers of all others.
func (r *report) parsePeers(list []map[string]string, resolve resolveFunc) {
	r.noPeers = len(list) == 0
	for _, fields := range list[:min(len(list), maxSentinels)] {
		if addr := resolve(fields["ip"], fields["port"]); addr != "" {
			r.peers = append(r.peers, member{addr: addr, id: fields["runid"], announced: nodeinfo.Name(fields["ip"], fields["port"])})
		}
		if nodeinfo.ParseFlags(fields["flags"]).Down {
			r.downPeers = append(r.downPeers, fields["runid"])
		}
	}
}
