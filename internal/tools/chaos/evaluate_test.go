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

// writeAt returns a write that was sent the given number of seconds into the run.
func writeAt(id string, sent time.Duration, o outcome) write {
	return write{id: id, sentAt: sent * second, doneAt: sent*second + second/100, outcome: o}
}

func TestCheckSeries(t *testing.T) {
	promoted := &timeline{promotions: []time.Duration{10 * second}, end: 30 * second}
	for _, tt := range []struct {
		name   string
		series series
		data   seriesData
		want   Report // only the counters are compared
	}{
		{"all stored", series{writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}}, seriesData{stored: []string{"a", "b"}}, Report{Acked: 2}},
		{"lost to replication lag", series{writes: []write{writeAt("a", 9, acked)}}, seriesData{}, Report{Acked: 1, LostLag: 1}},
		{"lost on the old master", series{writes: []write{writeAt("a", 11, acked)}}, seriesData{}, Report{Acked: 1, LostOldMaster: 1}},
		{"stored twice", series{writes: []write{writeAt("a", 1, acked)}}, seriesData{stored: []string{"a", "a"}}, Report{Acked: 1, Duplicates: 1}},
		{"rejected but applied", series{writes: []write{writeAt("a", 1, rejected)}}, seriesData{stored: []string{"a"}}, Report{FalseRejects: 1}},
		{"rejected and not applied", series{writes: []write{writeAt("a", 1, rejected)}}, seriesData{}, Report{}},
		{"unknown and applied", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{stored: []string{"a"}}, Report{}},
		{"unknown and not applied", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{}, Report{}},
		{"unknown and stored twice", series{writes: []write{writeAt("a", 1, unknown)}}, seriesData{stored: []string{"a", "a"}}, Report{Duplicates: 1}},
		{"ID of another client", series{}, seriesData{stored: []string{"z"}}, Report{WrongReplies: 1}},
		{"reordered", series{writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}}, seriesData{stored: []string{"b", "a"}}, Report{Acked: 2, Reordered: 1}},
		{"wrong database", series{db: "3", writes: []write{writeAt("a", 11, acked)}}, seriesData{inWrongDB: []string{"a"}}, Report{Acked: 1, StateLost: map[string]int{"db": 1}}},
		{"popped", series{isQueue: true, writes: []write{writeAt("a", 1, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 0, doneAt: 1 * second}}}, Report{Acked: 1}},
		{"popped twice", series{isQueue: true, writes: []write{writeAt("a", 1, acked)}},
			seriesData{popped: []popRecord{{id: "a", doneAt: 1 * second}, {id: "a", sentAt: 2 * second, doneAt: 3 * second}}}, Report{Acked: 1, Duplicates: 1}},
		{"pop lost", series{isQueue: true, writes: []write{writeAt("a", 8, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 8 * second, doneAt: 9 * second}, {id: "a", sentAt: 11 * second, doneAt: 12 * second}}}, Report{Acked: 1, LostLag: 1}},
		{"popped but still stored", series{isQueue: true, writes: []write{writeAt("a", 11, acked)}},
			seriesData{popped: []popRecord{{id: "a", sentAt: 11 * second, doneAt: 12 * second}}, stored: []string{"a"}}, Report{Acked: 1, Duplicates: 1}},
		{"popped out of order", series{isQueue: true, writes: []write{writeAt("a", 1, acked), writeAt("b", 2, acked)}},
			seriesData{popped: []popRecord{{id: "b"}, {id: "a"}}}, Report{Acked: 2, Reordered: 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rep := newReport()
			rep.checkSeries("x", &tt.series, tt.data, promoted)
			if rep.Acked != tt.want.Acked {
				t.Errorf("%d acknowledged writes, want %d", rep.Acked, tt.want.Acked)
			}
			for _, c := range Columns {
				if got, want := c.count(rep), c.count(&tt.want); got != want {
					t.Errorf("%s = %d, want %d", c.Name, got, want)
				}
			}
		})
	}
}

// TestLossesAreClassifiedByFenceTime checks that on the minority side of a partition the fence, not
// the promotion, decides whether a loss is tolerated. Losing a write sent after the fence is always
// a failure.
func TestLossesAreClassifiedByFenceTime(t *testing.T) {
	minoritySide, majoritySide := faultByName(t, "f8"), faultByName(t, "f5n")
	split := &timeline{promotions: []time.Duration{10 * second}, fencedAt: 12 * second, end: 30 * second}
	s := series{writes: []write{writeAt("a", 9, acked), writeAt("b", 11, acked), writeAt("c", 13, acked), writeAt("d", 14, acked)}}
	rep := newReport()
	rep.checkSeries("x", &s, seriesData{stored: []string{"d"}}, split)
	if rep.LostPreFence != 2 || rep.LostOldMaster != 1 || rep.LostLag != 0 {
		t.Errorf("LostPreFence, LostOldMaster, LostLag = %d, %d, %d, want 2, 1, 0", rep.LostPreFence, rep.LostOldMaster, rep.LostLag)
	}
	if got := rep.FailedColumns(minoritySide, "confirmed"); !slices.Equal(got, []string{"lost (old master)"}) {
		t.Errorf("f8 with a loss after the fence: failed columns = %q", got)
	}
	rep.LostOldMaster = 0
	if got := rep.FailedColumns(minoritySide, "confirmed"); len(got) != 0 {
		t.Errorf("f8 with losses before the fence only: failed columns = %q, want none", got)
	}
	if got := rep.FailedColumns(majoritySide, "confirmed"); !slices.Equal(got, []string{"lost (pre-fence)"}) {
		t.Errorf("f5n: failed columns = %q", got)
	}
	for release, want := range map[string][]string{"promoted": nil, "confirmed": {"lost (pre-fence)"}} {
		if got := rep.FailedColumns(faultByName(t, "f10"), release); !slices.Equal(got, want) {
			t.Errorf("f10 with release %s: failed columns = %q", release, got)
		}
	}
}

// TestRecordFenceUsesFirstAfterFault checks that only the first fence after the start of the fault
// is recorded.
func TestRecordFenceUsesFirstAfterFault(t *testing.T) {
	start := time.Now()
	endpoint := &RunningEndpoint{Status: func(context.Context) (*health.Status, error) {
		st := &health.Status{Masters: []health.Master{{}}}
		for _, s := range []time.Duration{1, 3, 4} {
			st.Masters[0].Failovers = append(st.Masters[0].Failovers, health.Failover{Clients: &proxy.FailoverReport{At: start.Add(s * second)}}, health.Failover{})
		}
		return st, nil
	}}
	fenced := &timeline{events: []Event{{2 * second, "partition"}}}
	if err := fenced.recordFence(t.Context(), endpoint, start); err != nil || fenced.fencedAt != 3*second+fenceSlack {
		t.Errorf("fencedAt = %v, err = %v, want 3s plus fenceSlack", fenced.fencedAt, err)
	}
	neverFenced := &timeline{events: []Event{{5 * second, "partition"}}}
	if err := neverFenced.recordFence(t.Context(), endpoint, start); err != nil || neverFenced.fencedAt != 0 {
		t.Errorf("fencedAt = %v, err = %v, want 0", neverFenced.fencedAt, err)
	}
	endpoint.Status = func(context.Context) (*health.Status, error) { return nil, errors.New("gone") }
	if fenced.recordFence(t.Context(), endpoint, start) == nil {
		t.Error("recordFence succeeded although Status failed")
	}
}

func TestSentToOldMaster(t *testing.T) {
	two := &timeline{promotions: []time.Duration{10 * second, 20 * second}}
	for _, tt := range []struct {
		sent, done time.Duration
		want       bool
	}{
		{9 * second, 9 * second, false},
		{9 * second, 11 * second, false}, // sent while the old master was still the master
		{10 * second, 10 * second, true},
		{15 * second, 15 * second, true},
		{19900 * time.Millisecond, 19950 * time.Millisecond, false}, // just before the second promotion
		{21 * second, 21 * second, true},
	} {
		if got := two.sentToOldMaster(tt.sent, tt.done); got != tt.want {
			t.Errorf("sentToOldMaster(%s, %s) = %v", tt.sent, tt.done, got)
		}
	}
}

// TestDeliveryLogEvaluate publishes one message per second and checks how undelivered messages are
// classified.
func TestDeliveryLogEvaluate(t *testing.T) {
	for _, tt := range []struct {
		name        string
		delivered   string // one character per message: x delivered, - not delivered, u neither delivered nor acknowledged
		disruptions []time.Duration
		want        deliveryResult
	}{
		{"all delivered", "xxxxxxxxxx", nil, deliveryResult{}},
		{"one missing in the middle", "xx-xxxxxxx", nil, deliveryResult{missed: []int{3}}},
		{"one unacknowledged", "xxuxxxxxxx", nil, deliveryResult{}},
		{"missing before the subscription", "--xxxxxxxx", nil, deliveryResult{missedInGap: 2}},
		{"missing until resubscribed", "xxx--xxxxx", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 2}},
		{"missing after resubscribing", "xxx--x-xxx", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 2, missed: []int{7}}},
		{"missing just before a disruption", "xx-xxxxxxx", []time.Duration{2050 * time.Millisecond}, deliveryResult{missedInGap: 1}},
		{"never resubscribed", "xxx---------", []time.Duration{2500 * time.Millisecond}, deliveryResult{missedInGap: 5, missed: []int{9, 10, 11, 12}, neverResumed: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := deliveryLog{disruptions: tt.disruptions}
			for i, letter := range tt.delivered {
				m := message{seq: i + 1, sentAt: time.Duration(i) * second, doneAt: time.Duration(i) * second, outcome: acked}
				if letter == 'u' {
					m.outcome = unknown
				}
				l.published = append(l.published, m)
				if letter == 'x' {
					l.received = append(l.received, delivery{m.seq, m.sentAt})
				}
			}
			r := l.evaluate()
			if !slices.Equal(r.missed, tt.want.missed) || r.missedInGap != tt.want.missedInGap || r.neverResumed != tt.want.neverResumed {
				t.Errorf("got %+v, want %+v", r, tt.want)
			}
		})
	}
	r := deliveryLog{received: []delivery{{1, 0}, {3, 0}, {2, 0}, {2, 0}}}.evaluate()
	if r.duplicates != 1 || r.reordered != 1 {
		t.Errorf("sequence 1 3 2 2: %d duplicates and %d reordered, want 1 and 1", r.duplicates, r.reordered)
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
		{[]time.Duration{4 * second, 12 * second}, 6 * second}, // reply arrived after the end of the run
	} {
		if got := longestGap(tt.at, 0, 10*second); got != tt.want {
			t.Errorf("longestGap(%v) = %s, want %s", tt.at, got, tt.want)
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
		{3, []int{1, 2}, 1},       // a partly applied transaction
		{2, []int{1, 2, 3}, 1},
		{2, []int{2, 3}, 1},
	} {
		if got := counterConflicts("k", tt.count, tt.logged); len(got) != tt.want {
			t.Errorf("counter %d, logged %v: %q", tt.count, tt.logged, got)
		}
	}
}

func TestRecordErrorGroupsByCode(t *testing.T) {
	h := history{errors: map[string]int{}}
	for _, text := range []string{"READONLY You can't", "READONLY", "ERR no such key", "UNCERTAIN it may"} {
		h.recordError(text)
	}
	for range 2 * maxErrorKinds {
		h.recordError("ERR " + strings.Repeat("x", len(h.errors)))
	}
	if h.errors["READONLY"] != 2 || h.errors["ERR no such key"] != 1 || h.errors[codeUncertain] != 1 {
		t.Errorf("got %v", h.errors)
	}
	if len(h.errors) > maxErrorKinds+1 {
		t.Errorf("%d kinds of errors recorded, want at most maxErrorKinds+1", len(h.errors))
	}
}

func TestFailedColumnsSkipsTolerated(t *testing.T) {
	bad := newReport()
	bad.LostOldMaster, bad.LostLag, bad.Uncertain, bad.Disconnects = 1, 1, 1, 1
	for _, tt := range []struct {
		fault, release string
		want           []string
	}{
		{"f1", "promoted", []string{"disconnects", "uncertain", "lost (old master)", "lost (lag)"}},
		{"f2", "confirmed", []string{"disconnects", "lost (old master)"}},
		{"f10", "confirmed", []string{"disconnects", "uncertain", "lost (old master)", "lost (lag)"}},
		{"f10", "promoted", []string{"disconnects", "lost (old master)", "lost (lag)"}},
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
	for _, want := range []string{"1000  ", "3000", "7!", "8~", "9!", "9 times READONLY", "no report: no cluster", "master killed"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("table does not contain %q:\n%s", want, b.String())
		}
	}
}

// TestGoalIncludesOutage checks that the time during which the new master is unreachable is added
// to the goal.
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
		t.Errorf("resumeDelay = %v, want 2s", got)
	}
	if got := resumeDelay(nil, tl); got != 0 {
		t.Errorf("resumeDelay without surviving writes = %v, want 0", got)
	}
	if got := tl.outage(); got != 3*second {
		t.Errorf("outage = %v, want 3s", got)
	}
}
