package chaos

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/health"
	"holdfast/proxy"
)

const second = time.Second

func newReport() *Report {
	return &Report{Errors: map[string]int{}, StateLost: map[string]int{}, detailCounts: map[string]int{}}
}

// writeAt is a write with this outcome, sent so many seconds after the beginning.
func writeAt(id string, sent time.Duration, o outcome) write {
	return write{id: id, sentAt: sent * second, doneAt: sent*second + second/100, outcome: o}
}

func TestCheckSeries(t *testing.T) {
	promoted := &timeline{promotions: []time.Duration{10 * second}, end: 30 * second}
	for _, tt := range []struct {
		name   string
		series series
		data   seriesData
		want   Report // its counts
	}{
		{"all there", series{writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}}, seriesData{stored: []string{"a", "b"}}, Report{Acked: 2}},
		{"lag", series{writes: []write{writeAt("a", 9, acked)}}, seriesData{}, Report{Acked: 1, LostLag: 1}},
		{"old master", series{writes: []write{writeAt("a", 11, acked)}}, seriesData{}, Report{Acked: 1, LostOldMaster: 1}},
		{"twice", series{writes: []write{writeAt("a", 1, acked)}}, seriesData{stored: []string{"a", "a"}}, Report{Acked: 1, Duplicates: 1}},
		{"denied", series{writes: []write{writeAt("a", 1, rejected)}}, seriesData{stored: []string{"a"}}, Report{FalseRejects: 1}},
		{"refused", series{writes: []write{writeAt("a", 1, rejected)}}, seriesData{}, Report{}},
		{"unknown and applied", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{stored: []string{"a"}}, Report{}},
		{"unknown and not applied", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{}, Report{}},
		{"unknown and twice", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{stored: []string{"a", "a"}}, Report{Duplicates: 1}},
		{"stranger", series{}, seriesData{stored: []string{"z"}}, Report{WrongReplies: 1}},
		{"order", series{writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}}, seriesData{stored: []string{"b", "a"}}, Report{Acked: 2, Reordered: 1}},
		{"astray", series{db: "3", writes: []write{writeAt("a", 11, acked)}}, seriesData{inWrongDB: []string{"a"}}, Report{Acked: 1, StateLost: map[string]int{"db": 1}}},
		{"popped", series{isQueue: true, writes: []write{writeAt("a", 1, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 0, doneAt: 1 * second}}}, Report{Acked: 1}},
		{"popped twice", series{isQueue: true, writes: []write{writeAt("a", 1, acked)}},
			seriesData{popped: []popRecord{{id: "a", doneAt: 1 * second}, {id: "a", sentAt: 2 * second, doneAt: 3 * second}}}, Report{Acked: 1, Duplicates: 1}},
		{"pop lost", series{isQueue: true, writes: []write{writeAt("a", 8, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 8 * second, doneAt: 9 * second}, {id: "a", sentAt: 11 * second, doneAt: 12 * second}}}, Report{Acked: 1, LostLag: 1}},
		{"popped and still there", series{isQueue: true, writes: []write{writeAt("a", 11, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 11 * second, doneAt: 12 * second}}, stored: []string{"a"}}, Report{Acked: 1, Duplicates: 1}},
		{"popped in disorder", series{isQueue: true, writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}},
			seriesData{popped: []popRecord{{id: "b"}, {id: "a"}}}, Report{Acked: 2, Reordered: 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := newReport()
			v.checkSeries("x", &tt.series, tt.data, promoted)
			if v.Acked != tt.want.Acked {
				t.Errorf("%d acknowledged writes, want %d", v.Acked, tt.want.Acked)
			}
			for _, c := range Columns {
				if got, want := c.count(v), c.count(&tt.want); got != want {
					t.Errorf("%s = %d, want %d", c.Name, got, want)
				}
			}
		})
	}
}

// TestLossesAreClassifiedByFenceTime: on the wrong side of a partition it is the fence that divides, not the
// promotion, and what was sent after it is lost as ever.
func TestLossesAreClassifiedByFenceTime(t *testing.T) {
	minoritySide, majoritySide := faultByName(t, "f8"), faultByName(t, "f5n")
	split := &timeline{promotions: []time.Duration{10 * second}, fencedAt: 12 * second, end: 30 * second}
	s := series{writes: []write{writeAt("a", 9, acked), writeAt("b", 11, acked), writeAt("c", 13, acked), writeAt("d", 14, acked)}}
	v := newReport()
	v.checkSeries("x", &s, seriesData{stored: []string{"d"}}, split)
	if v.LostPreFence != 2 || v.LostOldMaster != 1 || v.LostLag != 0 {
		t.Errorf("%d sent before the fence, %d after, %d lag", v.LostPreFence, v.LostOldMaster, v.LostLag)
	}
	if got := v.FailedColumns(minoritySide, "confirmed"); !slices.Equal(got, []string{"lost"}) {
		t.Errorf("%q", got)
	}
	v.LostOldMaster = 0
	if got := v.FailedColumns(minoritySide, "confirmed"); len(got) != 0 {
		t.Errorf("%q", got)
	}
	if got := v.FailedColumns(majoritySide, "confirmed"); !slices.Equal(got, []string{"apart"}) {
		t.Errorf("another fault: %q", got)
	}
	for release, want := range map[string][]string{"promoted": nil, "confirmed": {"apart"}} {
		if got := v.FailedColumns(faultByName(t, "f10"), release); !slices.Equal(got, want) {
			t.Errorf("a gamble with %s: %q", release, got)
		}
	}
}

// TestRecordFenceUsesFirstAfterFault: the first after the fault began counts, and no other.
func TestRecordFenceUsesFirstAfterFault(t *testing.T) {
	start := time.Now()
	endpoint := &Front{Status: func(context.Context) (*health.Status, error) {
		st := &health.Status{Masters: []health.Master{{}}}
		for _, s := range []time.Duration{1, 3, 4} {
			st.Masters[0].Failovers = append(st.Masters[0].Failovers, health.Failover{Clients: &proxy.Carried{At: start.Add(s * second)}}, health.Failover{})
		}
		return st, nil
	}}
	fenced := &timeline{events: []Event{{2 * second, "cut"}}}
	if err := fenced.recordFence(t.Context(), endpoint, start); err != nil || fenced.fencedAt != 3*second+fenceSlack {
		t.Errorf("%v, %v", fenced.fencedAt, err)
	}
	neverFenced := &timeline{events: []Event{{5 * second, "cut"}}}
	if err := neverFenced.recordFence(t.Context(), endpoint, start); err != nil || neverFenced.fencedAt != 0 {
		t.Errorf("%v, %v", neverFenced.fencedAt, err)
	}
	endpoint.Status = func(context.Context) (*health.Status, error) { return nil, errors.New("gone") }
	if fenced.recordFence(t.Context(), endpoint, start) == nil {
		t.Error("an endpoint that cannot be asked has no verdict")
	}
}

func TestSentToOldMaster(t *testing.T) {
	two := &timeline{promotions: []time.Duration{10 * second, 20 * second}}
	for _, tt := range []struct {
		sent, done time.Duration
		want       bool
	}{
		{9 * second, 9 * second, false},
		{9 * second, 11 * second, false}, // the old master of the day took it
		{10 * second, 10 * second, true},
		{15 * second, 15 * second, true},
		{19900 * time.Millisecond, 19950 * time.Millisecond, false}, // just before the second
		{21 * second, 21 * second, true},
	} {
		if got := two.sentToOldMaster(tt.sent, tt.done); got != tt.want {
			t.Errorf("sent %s, done %s: stale = %v", tt.sent, tt.done, got)
		}
	}
}

// TestDeliveryLogEvaluate sends a message every second and looks at those that were not
// delivered.
func TestDeliveryLogEvaluate(t *testing.T) {
	for _, tt := range []struct {
		name        string
		delivered   string // one letter per message: x delivered, - not, u not and not acknowledged
		disruptions []time.Duration
		want        deliveryResult
	}{
		{"all", "xxxxxxxxxx", nil, deliveryResult{}},
		{"one in the midst", "xx-xxxxxxx", nil, deliveryResult{missed: []int{3}}},
		{"one that was not acknowledged", "xxuxxxxxxx", nil, deliveryResult{}},
		{"before the subscription", "--xxxxxxxx", nil, deliveryResult{missedInGap: 2}},
		{"until the subscription is back", "xxx--xxxxx", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 2}},
		{"after it is back", "xxx--x-xxx", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 2, missed: []int{7}}},
		{"just before a disruption", "xx-xxxxxxx", []time.Duration{2050 * time.Millisecond}, deliveryResult{missedInGap: 1}},
		{"for good", "xxx---------", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 5, missed: []int{9, 10, 11, 12}, neverResumed: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := deliveryLog{disruptions: tt.disruptions}
			for i, letter := range tt.delivered {
				m := message{seq: i + 1, sentAt: time.Duration(i) * second, doneAt: time.Duration(i) * second, outcome: acked}
				if letter == 'u' {
					m.outcome = unknown
				}
				h.published = append(h.published, m)
				if letter == 'x' {
					h.received = append(h.received, delivery{m.seq, m.sentAt})
				}
			}
			r := h.evaluate()
			if !slices.Equal(r.missed, tt.want.missed) || r.missedInGap != tt.want.missedInGap || r.neverResumed != tt.want.neverResumed {
				t.Errorf("got %+v, want %+v", r, tt.want)
			}
		})
	}
	r := deliveryLog{received: []delivery{{1, 0}, {3, 0}, {2, 0}, {2, 0}}}.evaluate()
	if r.duplicates != 1 || r.reordered != 1 {
		t.Errorf("1 3 2 2: %d twice, %d in disorder", r.duplicates, r.reordered)
	}
}

func TestLongestGap(t *testing.T) {
	for _, tt := range []struct {
		at   []time.Duration
		want time.Duration
	}{
		{nil, 10 * second},
		{[]time.Duration{2 * second}, 8 * second},
		{[]time.Duration{9 * second, 1 * second, 4 * second}, 5 * second},
		{[]time.Duration{4 * second, 12 * second}, 6 * second}, // answered after the end
	} {
		if got := longestGap(tt.at, 0, 10*second); got != tt.want {
			t.Errorf("%v: %s, want %s", tt.at, got, tt.want)
		}
	}
}

func TestCounterConflicts(t *testing.T) {
	for _, tt := range []struct {
		count  int
		logged []int
		want   int
	}{
		{0, nil, 0},
		{3, []int{2, 1, 3}, 0},
		{3, []int{1, 2, 2, 3}, 1}, // a lost update
		{3, []int{1, 2}, 1},       // a torn transaction
		{2, []int{1, 2, 3}, 1},
		{2, []int{2, 3}, 1},
	} {
		if got := counterConflicts("k", tt.count, tt.logged); len(got) != tt.want {
			t.Errorf("counter %d, logged %v: %q", tt.count, tt.logged, got)
		}
	}
}

func TestRecordErrorGroupsByCode(t *testing.T) {
	e := history{errors: map[string]int{}}
	for _, text := range []string{"READONLY You can't", "READONLY", "ERR no such key", "UNCERTAIN it may"} {
		e.recordError(text)
	}
	for range 2 * maxErrorKinds {
		e.recordError("ERR " + strings.Repeat("x", len(e.errors)))
	}
	if e.errors["READONLY"] != 2 || e.errors["ERR no such key"] != 1 || e.errors[codeUncertain] != 1 {
		t.Errorf("got %v", e.errors)
	}
	if len(e.errors) > maxErrorKinds+1 {
		t.Errorf("%d kinds of errors are kept", len(e.errors))
	}
}

func TestFailedColumnsSkipsTolerated(t *testing.T) {
	bad := newReport()
	bad.LostOldMaster, bad.LostLag, bad.Uncertain, bad.Disconnects = 1, 1, 1, 1
	for _, tt := range []struct {
		fault, release string
		want           []string
	}{
		{"f1", "promoted", []string{"cut", "uncertain", "lost", "lag"}},
		{"f2", "confirmed", []string{"cut", "lost"}},
		{"f10", "confirmed", []string{"cut", "uncertain", "lost", "lag"}},
		{"f10", "promoted", []string{"cut", "lost", "lag"}},
	} {
		if got := bad.FailedColumns(faultByName(t, tt.fault), tt.release); !slices.Equal(got, tt.want) {
			t.Errorf("%s with %s: %q, want %q", tt.fault, tt.release, got, tt.want)
		}
	}
}

func TestTable(t *testing.T) {
	good, bad := newReport(), newReport()
	good.WriteGap, bad.WriteGap = second, 3*second
	bad.LostOldMaster, bad.LostLag = 7, 8
	bad.Errors["READONLY"] = 9
	results := []Result{
		{Fault: faultByName(t, "f1"), Reports: []*Report{good}},
		{Fault: faultByName(t, "f2"), Reports: []*Report{good, bad, good}},
		{Fault: faultByName(t, "f3"), Failures: []error{errors.New("no cluster")}},
	}
	for i, want := range []bool{true, false, false} {
		if results[i].OK() != want {
			t.Errorf("%s: OK = %v", results[i].Fault.Name, !want)
		}
	}
	var b strings.Builder
	if err := WriteTable(&b, results); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1000  ", "3000", "7!", "8~", "9!", "9 times READONLY", "no verdict: no cluster", "master killed"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the table does not say %q:\n%s", want, b.String())
		}
	}
}

// TestGoalIncludesOutage: the time in which the new master cannot be reached comes on top.
func TestGoalIncludesOutage(t *testing.T) {
	reachable := newReport()
	unreachable := newReport()
	unreachable.Outage = 4 * second
	for _, tt := range []struct {
		fault, release string
		report         *Report
		want           string
	}{
		{"f1", "promoted", reachable, "200"},
		{"f1", "confirmed", reachable, "1300"},
		{"switchover", "promoted", reachable, "250"},
		{"switchover", "confirmed", reachable, "-"},
		{"f6", "promoted", reachable, "-"},
		{"f9", "confirmed", unreachable, "4200"},
	} {
		r := Result{Fault: faultByName(t, tt.fault), Setting: Setting{Release: tt.release}, Reports: []*Report{tt.report}}
		if got := r.formatGoal(); got != tt.want {
			t.Errorf("%s with %s: %s, want %s", tt.fault, tt.release, got, tt.want)
		}
	}
}

func TestResumeDelay(t *testing.T) {
	tl := &timeline{promotions: []time.Duration{10 * second, 20 * second}, healedAt: 13 * second}
	surviving := []time.Duration{9 * second, 11 * second, 19 * second, 22 * second}
	if got := resumeDelay(surviving, tl); got != 2*second {
		t.Errorf("%v", got)
	}
	if got := resumeDelay(nil, tl); got != 0 {
		t.Errorf("%v, although no write was kept", got)
	}
	if got := tl.outage(); got != 3*second {
		t.Errorf("an outage of %v", got)
	}
}
