package sentinel

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// report is one Sentinel's answer about one master.
type report struct {
	via        string    // the watcher that asked
	id         string    // the Sentinel's own id; equal to via for an old version without one
	runID      string    // run id of its process; "" if unknown
	startedAt  time.Time // when the poll began; everything in the report is newer
	receivedAt time.Time

	unknownMaster bool   // the Sentinel has no master of this name
	addr          string // the master: GET-MASTER-ADDR-BY-NAME, as a dialable address; "" if it cannot be resolved
	epoch         uint64 // of the configuration: SENTINEL MASTER

	announced     string // host:port of the master as the Sentinel announces it
	resolveError  string // why addr is empty
	isOwnListener bool   // addr is empty because holdfast itself listens there

	flags         string // of SENTINEL MASTER: master,s_down,...
	failoverState string // failover-state; "" while this Sentinel leads no failover
	tilt          bool   // the Sentinel is in TILT mode: it distrusts its clock and does not act
	quorum        int
	downAfter     time.Duration // down-after-milliseconds
	replicas      []Replica
	peers         []member // the other Sentinels that it knows
	noPeers       bool     // it knows none
	downPeers     []string // ids of those that it cannot reach
}

// seesMasterDown reports whether the Sentinel considers the master down. In TILT mode it cannot judge
// that, because it distrusts its clock.
func (r report) seesMasterDown() bool {
	return !r.tilt && (hasFlag(r.flags, "s_down") || hasFlag(r.flags, "o_down"))
}

// hasConfig reports whether the report contains this configuration.
func (r report) hasConfig(c masterConfig) bool { return r.addr == c.addr && r.epoch == c.epoch }

// candidate returns the replica that this Sentinel has selected for promotion; "" if none.
func (r report) candidate() string {
	for _, s := range r.replicas {
		if hasFlag(s.Flags, "promoted") {
			return s.Address
		}
	}
	return ""
}

// resolveFunc returns the address to dial for an announced host and port, or "".
type resolveFunc func(host, port string) string

// parseMaster reads the reply to SENTINEL MASTER, except for the address: in the last stages of
// a failover, its leader reports the old address together with the new epoch.
func (r *report) parseMaster(fields map[string]string) {
	r.epoch, _ = strconv.ParseUint(fields["config-epoch"], 10, 64)
	r.quorum, _ = strconv.Atoi(fields["quorum"])
	if ms, err := strconv.ParseInt(fields["down-after-milliseconds"], 10, 64); err == nil {
		r.downAfter = time.Duration(min(ms, int64(time.Hour/time.Millisecond))) * time.Millisecond
	}
	r.flags, r.failoverState = fields["flags"], fields["failover-state"]
	if r.failoverState == "none" {
		r.failoverState = ""
	}
}

// parsePeers reads the reply to SENTINEL SENTINELS. Each Sentinel is compared with the others' peers.
func (r *report) parsePeers(list []map[string]string, resolve resolveFunc) {
	r.noPeers = len(list) == 0
	for _, fields := range list[:min(len(list), maxSentinels)] {
		if addr := resolve(fields["ip"], fields["port"]); addr != "" {
			r.peers = append(r.peers, member{addr: addr, id: fields["runid"], announced: net.JoinHostPort(fields["ip"], fields["port"])})
		}
		if hasFlag(fields["flags"], "s_down") {
			r.downPeers = append(r.downPeers, fields["runid"])
		}
	}
}

func hasFlag(flags, flag string) bool {
	return slices.Contains(strings.Split(flags, ","), flag)
}
