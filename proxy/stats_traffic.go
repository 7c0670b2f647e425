package proxy

import (
	"sync/atomic"

	"holdfast/proxy/command"
)

// Traffic is what came through a listener since the start of the process.
type Traffic struct {
	Connections uint64 `json:"connections"`       // client connections
	Commands    uint64 `json:"commands"`          // accepted, of all kinds
	Reads       uint64 `json:"commands_read"`     // of these, the ones that only read
	Writes      uint64 `json:"commands_write"`    // that may write
	Blocking    uint64 `json:"commands_blocking"` // that may wait for data
	BytesIn     uint64 `json:"bytes_in"`
	BytesOut    uint64 `json:"bytes_out"`
}

// trafficCounters is what one loop counts for one listener. Only the loop touches the counters, so that
// counting costs next to nothing; others read the copy.
type trafficCounters struct {
	Traffic
	published atomic.Pointer[Traffic]
}

// countCommand counts an accepted command by what it does.
func (t *Traffic) countCommand(r *command.Route) {
	switch {
	case r.Blocks && r.Pin == command.PinBlocking:
		t.Blocking++
	case r.Writes:
		t.Writes++
	case r.Reads:
		t.Reads++
	}
}

// add adds the counts of another loop.
func (t *Traffic) add(other *Traffic) {
	if other == nil {
		return
	}
	t.Connections += other.Connections
	t.Commands += other.Commands
	t.Reads += other.Reads
	t.Writes += other.Writes
	t.Blocking += other.Blocking
	t.BytesIn += other.BytesIn
	t.BytesOut += other.BytesOut
}
