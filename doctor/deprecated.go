package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// UnmarshalJSON decodes a trouble. It also accepts a plain string, the format of release 18176ed,
// in which case only Text is set.
func (t *Trouble) UnmarshalJSON(data []byte) error {
	if bytes.HasPrefix(data, []byte(`"`)) {
		*t = Trouble{}
		return json.Unmarshal(data, &t.Text)
	}
	type plain Trouble // drops this method, to avoid recursion
	return json.Unmarshal(data, (*plain)(t))
}

// Deprecated: use [Format].
func Write(troubles []Trouble) string { return Format(troubles) }

// Deprecated: use [CheckFileLimit].
func Files(l config.Limits) (warning string) { return CheckFileLimit(l) }

// Deprecated: use [History].
type Chart = History

// Deprecated: use [History.RecentIncrease].
func (h *History) Lately(now time.Time, name string, total uint64) uint64 {
	return h.RecentIncrease(now, name, total)
}

// Deprecated: use [History.SetSince].
func (h *History) Date(now time.Time, troubles []Trouble) []Trouble { return h.SetSince(now, troubles) }

// Deprecated: use [ReplicaProblem].
func Apart(r sentinel.Replica) string { return ReplicaProblem(r) }

// Deprecated: use [NodePoller].
type Rounds = NodePoller

// Deprecated: use [NewNodePoller].
func NewRounds(masters func() []sentinel.MasterStats, cfg *config.Config) *NodePoller {
	return NewNodePoller(masters, cfg)
}

// Deprecated: use [NodePoller.Poll].
func (p *NodePoller) Make(ctx context.Context) { p.Poll(ctx) }
