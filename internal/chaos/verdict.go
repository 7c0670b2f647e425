package chaos

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// Report is what a run showed. All counts are of things that went wrong, but for
// Answers, Acked and LostLag, LostPreFence, GapMessages, Uncertain and Expired where
// the fault excuses them.
type Report struct {
	Fault   string `json:"fault"`
	Clients int    `json:"clients"`
	Replies int    `json:"answers"` // right replies
	Acked   int    `json:"acked"`   // acknowledged writes

	Disconnects int            `json:"cut"`       // connections that the endpoint closed
	Refused     int            `json:"refused"`   // connections that could not be opened
	Timeouts    int            `json:"hung"`      // commands that were not answered at all
	Errors      map[string]int `json:"errors"`    // error replies by text, without the next two
	Uncertain   int            `json:"uncertain"` // error replies that say that nobody knows
	MasterDown  int            `json:"expired"`   // error replies that say that it waited too long, and was not executed

	LostOldMaster int `json:"lost_stale"` // acknowledged writes missing, sent after the promotion: a node that was no master took them
	LostLag       int `json:"lost_lag"`   // acknowledged writes missing, sent before: not replicated in time
	LostPreFence  int `json:"lost_apart"` // acknowledged writes missing, sent to a master that was lost with its data, before the endpoint could know
	Misrouted     int `json:"strayed"`    // keys that came into another application's Redis
	Duplicates    int `json:"twice"`      // writes applied twice, messages delivered twice
	FalseRejects  int `json:"denied"`     // writes applied although the client was told that they were not
	Reordered     int `json:"disorder"`   // writes and messages of one client out of order
	WrongReplies  int `json:"wrong"`      // replies to another command, elements of another client

	StateLost  map[string]int `json:"state"` // session state lost: db, name, MULTI, subscription, tracking
	StaleReads int            `json:"stale"` // reads that did not show what had been acknowledged before
	StaleCache int            `json:"aged"`  // cached values that nobody invalidated

	MissedMessages int `json:"missed"`       // messages acknowledged after the resubscription and never delivered
	GapMessages    int `json:"gap_messages"` // messages acknowledged before it and never delivered
	Inconsistent   int `json:"broken"`       // invariants that do not hold in the final data: torn transactions, lost updates

	WriteGap    time.Duration `json:"kept_gap_ns"` // the longest time without an acknowledged write that survived
	ResumeDelay time.Duration `json:"resumed_ns"`  // the longest time from a promotion to the next such write
	Outage      time.Duration `json:"outage_ns"`   // from the promotion until the new master could be reached, where that was the fault
	MaxLatency  time.Duration `json:"slowest_ns"`  // reply to a command that does not block

	GapExceeded int `json:"late"` // 1: the kept gap is longer than the fault allows

	Events  []Event  `json:"events"`
	Details []string `json:"details"` // the first things that went wrong, in words

	survivingAcks []time.Duration // when each surviving write was acknowledged
	detailCounts  map[string]int  // details, by kind
}

// maxDetails bounds Details, for each kind.
const maxDetails = 5

// addDetail notes one thing that went wrong.
func (v *Report) addDetail(kind, format string, args ...any) {
	if v.detailCounts[kind]++; v.detailCounts[kind] <= maxDetails {
		v.Details = append(v.Details, kind+": "+fmt.Sprintf(format, args...))
	}
}

// Column is one figure of a verdict that has to be zero.
type Column struct {
	Name  string
	count func(*Report) int
	// tolerated says that this fault is expected to cause some.
	tolerated func(f Fault, release string) bool
}

func never(Fault, string) bool              { return false }
func ifRolledBack(f Fault, r string) bool   { return f.RollsBack && r == "promoted" }
func ifMasterFails(f Fault, _ string) bool  { return !f.Strict && !f.MinoritySide }
func ifMinoritySide(f Fault, _ string) bool { return f.MinoritySide }
func ifVIPMoves(f Fault, _ string) bool     { return f.MovesVIP }
func ifOutcomeUnknown(f Fault, r string) bool {
	return !f.Strict || f.FreezesEndpoint || ifRolledBack(f, r)
}
func ifMasterDiscarded(f Fault, r string) bool { return f.MinoritySide || ifRolledBack(f, r) }

// Columns are all figures that have to be zero.
var Columns = []Column{
	{"late", func(v *Report) int { return v.GapExceeded }, never},
	{"cut", func(v *Report) int { return v.Disconnects }, ifVIPMoves},
	{"refused", func(v *Report) int { return v.Refused }, ifVIPMoves},
	{"hung", func(v *Report) int { return v.Timeouts }, never},
	{"errors", func(v *Report) int { return sumCounts(v.Errors) }, never},
	{"uncertain", func(v *Report) int { return v.Uncertain }, ifOutcomeUnknown},
	{"expired", func(v *Report) int { return v.MasterDown }, ifMinoritySide},
	{"lost", func(v *Report) int { return v.LostOldMaster }, never},
	{"lag", func(v *Report) int { return v.LostLag }, ifMasterFails},
	{"apart", func(v *Report) int { return v.LostPreFence }, ifMasterDiscarded},
	{"strayed", func(v *Report) int { return v.Misrouted }, never},
	{"twice", func(v *Report) int { return v.Duplicates }, never},
	{"denied", func(v *Report) int { return v.FalseRejects }, never},
	{"disorder", func(v *Report) int { return v.Reordered }, never},
	{"wrong", func(v *Report) int { return v.WrongReplies }, never},
	{"state", func(v *Report) int { return sumCounts(v.StateLost) }, never},
	{"stale", func(v *Report) int { return v.StaleReads }, ifRolledBack},
	{"aged", func(v *Report) int { return v.StaleCache }, never},
	{"missed", func(v *Report) int { return v.MissedMessages }, never},
	{"broken", func(v *Report) int { return v.Inconsistent }, ifRolledBack},
}

func sumCounts(counts map[string]int) (n int) {
	for _, c := range counts {
		n += c
	}
	return n
}

// FailedColumns returns the names of the columns that are not zero and not excused.
func (v *Report) FailedColumns(f Fault, release string) (names []string) {
	for _, c := range Columns {
		if c.count(v) != 0 && !c.tolerated(f, release) {
			names = append(names, c.Name)
		}
	}
	return names
}

// mergeCounts adds counts by kind.
func mergeCounts(into, from map[string]int) {
	for _, k := range slices.Sorted(maps.Keys(from)) {
		into[k] += from[k]
	}
}
