package nodeinfo

import "strings"

// Flags are the flags of a node or of another Sentinel in a Sentinel's reply.
type Flags struct {
	Down         bool // s_down or o_down
	AgreedDown   bool // o_down: a quorum considers the master down
	Disconnected bool // which all replicas are briefly after a failover or a reset
	Promoted     bool // the replica that this Sentinel has selected
	FailingOver  bool // the master whose failover this Sentinel has started
}

// ParseFlags parses a list such as "s_down,slave,disconnected".
func ParseFlags(list string) (f Flags) {
	for flag := range strings.SplitSeq(list, ",") {
		switch flag {
		case "s_down":
			f.Down = true
		case "o_down":
			f.Down, f.AgreedDown = true, true
		case "disconnected":
			f.Disconnected = true
		case "promoted":
			f.Promoted = true
		case "failover_in_progress":
			f.FailingOver = true
		}
	}
	return f
}
