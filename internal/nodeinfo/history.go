package nodeinfo

import (
	"math"
	"strconv"
)

// A data set is identified by a replication id and an offset (INFO replication). A promoted replica
// switches to a new id, and keeps its master's id as master_replid2 along with the offset at which
// it took over. That makes it possible to check whether one master's data continues another's, and
// how much is missing.

// History is the replication history of a node's data.
type History struct {
	ID         string // master_replid; "" if not reported
	PrevID     string // master_replid2; "" if there is none
	PrevOffset int64  // last offset that belongs to PrevID

	// Since Redis 7, a master with a replication backlog writes its id and offset into each
	// snapshot, and reports them as PrevID and PrevOffset after loading one. An append-only file
	// has no id.
	HasBacklog    bool
	UsesSnapshots bool // Redis 7 or later without appendonly, so it started from a snapshot or empty
}

// zeroReplID is what Redis reports in place of a missing id.
const zeroReplID = "0000000000000000000000000000000000000000"

func parseHistory(info map[string]string) History {
	h := History{ID: info["master_replid"], PrevID: info["master_replid2"]}
	if h.PrevID == zeroReplID {
		h.PrevID = ""
	}
	next, _ := strconv.ParseInt(info["second_repl_offset"], 10, 64)
	h.PrevOffset = next - 1
	_, isRedis7 := info["rdb_last_load_keys_loaded"]
	h.HasBacklog, h.UsesSnapshots = info["repl_backlog_active"] == "1", isRedis7 && info["aof_enabled"] == "0"
	return h
}

// CommonOffset returns the last offset that h shares with older. related is false if they have no
// replication id in common. If either id is unknown, the data is assumed to be related.
func (h History) CommonOffset(older History) (lastCommon int64, related bool) {
	switch {
	case h.ID == "" || older.ID == "" || h.ID == older.ID:
		return math.MaxInt64, true
	case h.PrevID == older.ID:
		return h.PrevOffset, true
	case h.ID == older.PrevID: // h is the master that preceded older, and is not its replica yet
		return older.PrevOffset, true
	case h.PrevID != "" && h.PrevID == older.PrevID: // both were replicas of the same master
		return min(h.PrevOffset, older.PrevOffset), true
	}
	return 0, false
}

// MissingBytes returns how many bytes of older, up to offset, h lacks. It returns 0 if that is
// unknown.
func (h History) MissingBytes(older History, offset int64) int64 {
	lastCommon, related := h.CommonOffset(older)
	if !related {
		return 0
	}
	return max(offset-lastCommon, 0)
}

// StreamID returns the first 16 hex digits of a replication id as a number, or 0 if id is invalid.
// Replication ids are random, so the prefix identifies the stream.
func StreamID(id string) uint64 {
	n, _ := strconv.ParseUint(id[:min(len(id), 16)], 16, 64)
	return n
}
