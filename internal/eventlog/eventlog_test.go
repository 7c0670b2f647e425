package eventlog

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/loss"
)

var start = time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)

func at(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }

func trouble(about string, since int) Event {
	return Event{At: at(since), Kind: TroubleBegan, Trouble: "replica-down", About: about, Text: about + " is down"}
}

// expect compares the kinds, subjects and times of the events, oldest first.
func expect(t *testing.T, l *Log, want ...string) {
	t.Helper()
	var got []string
	for _, e := range slices.Backward(l.Events()) {
		got = append(got, fmt.Sprint(e.Kind, " ", e.About, " ", e.At.Sub(start).Seconds()))
	}
	if !slices.Equal(got, want) {
		t.Errorf("events = %q, want %q", got, want)
	}
}

// handOver passes the state as JSON, as a reload does.
func handOver(t *testing.T, from, to *Log) (size int) {
	t.Helper()
	var s State
	data, err := json.Marshal(from.Export())
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	to.Inherit(s)
	return len(data)
}

func TestBriefTroublesAndGapsAreNotListed(t *testing.T) {
	var l Log
	l.ObserveTroubles(at(2), []Event{trouble("brief", 0), trouble("a", 0)})
	l.ObserveTroubles(at(3), []Event{trouble("a", 0)})
	l.ObserveTroubles(at(12), nil)
	l.ObserveTroubles(at(13), []Event{trouble("a", 13)})
	expect(t, &l, "trouble-began a 0")
	l.ObserveTroubles(at(23), nil)
	l.ObserveTroubles(at(40), []Event{trouble("a", 30)})
	expect(t, &l, "trouble-began a 0", "trouble-ended a 13", "trouble-began a 30")
}

func TestTroubleLastsThroughReloads(t *testing.T) {
	var first, second, third Log
	first.ObserveTroubles(at(5), []Event{trouble("a", 0), trouble("fixed", 1)})
	handOver(t, &first, &second)
	first.ObserveTroubles(at(9), []Event{trouble("a", 0), trouble("fixed", 1), trouble("late", 6)})
	handOver(t, &first, &second)
	second.ObserveTroubles(at(20), nil) // it has not polled the nodes yet
	handOver(t, &second, &third)
	third.ObserveTroubles(at(21), nil)
	third.ObserveTroubles(at(45), []Event{trouble("a", 40), trouble("late", 40)})
	third.ObserveTroubles(at(51), []Event{trouble("a", 40), trouble("late", 40)})
	expect(t, &third, "trouble-began a 0", "trouble-began fixed 1", "trouble-began late 6", "trouble-ended fixed 9")
	if since := third.TroubleSince("replica-down", "", "a"); !since.Equal(start) {
		t.Errorf("the trouble began at %v, want %v", since, start)
	}
}

func TestFrequentEventsDisplaceOnlyTheirOwnKind(t *testing.T) {
	var l Log
	failover, rare := Event{At: start, Kind: Failover, Failover: 1}, trouble("rare", 0)
	l.Add(failover, rare)
	for i := 1; i <= 1000; i++ {
		l.ObserveTroubles(at(20*i+5), []Event{trouble("flapping", 20*i)})
		l.ObserveTroubles(at(20*i+15), nil)
		l.Add(Event{At: at(20 * i), Kind: Interruption, Failover: uint64(i + 1)})
	}
	events := l.Events()
	if want := 2 + 2*maxPerTrouble + maxPerKind; len(events) != want || !slices.Contains(events, failover) || !slices.Contains(events, rare) {
		t.Errorf("%d events, want %d including the failover and the rare trouble: %v", len(events), want, events)
	}
	if !events[0].At.Equal(at(20*1000 + 5)) {
		t.Errorf("the newest event is %v", events[0])
	}
}

func TestSizeIsBounded(t *testing.T) {
	var l, successor Log
	long := strings.Repeat("x", 1<<20)
	for i := range 2 * maxPerKind {
		l.Add(Event{At: at(i), Kind: Restart, Master: long, About: long, Text: long, From: long, To: long, Verdict: &loss.Verdict{From: long, To: long, Reason: long}})
	}
	if size := handOver(t, &l, &successor); size > 1<<20 || len(successor.Events()) != maxPerKind {
		t.Errorf("%d bytes for %d events", size, len(successor.Events()))
	}
}

func TestVerdictIsAddedLaterAndStays(t *testing.T) {
	var l Log
	failover := Event{At: start, Kind: Failover, Failover: 1, Text: "a -> b"}
	judged := failover
	judged.Verdict = &loss.Verdict{Lost: loss.None}
	l.Add(failover, judged, failover)
	var out strings.Builder
	want := "time                 event     details\n2026-05-04 12:00:00  failover  a -> b\n                               none lost\n"
	if err := Write(&out, l.Events()); err != nil || out.String() != want {
		t.Errorf("%v\n%s\nwant:\n%s", err, &out, want)
	}
}

func TestWriteKeepsUntrustedTextOnItsLine(t *testing.T) {
	const bad = "a\x1b[2J\n\t\u009bb"
	var out strings.Builder
	err := Write(&out, []Event{{Kind: bad, Trouble: bad, Text: bad, Verdict: &loss.Verdict{Reason: bad}}})
	if err != nil || strings.ContainsAny(out.String(), "\x1b\t\u009b") || strings.Count(out.String(), "\n") != 3 {
		t.Errorf("%q, %v", &out, err)
	}
}

func TestRestartDuringReloadIsListedOnce(t *testing.T) {
	var old, successor Log
	restart := func(seconds int) Event { return Event{At: at(seconds), Kind: Restart, About: "a"} }
	old.Add(restart(0), restart(1))
	handOver(t, &old, &successor)
	successor.Add(restart(0), restart(1), restart(2), restart(5), restart(6))
	expect(t, &successor, "restart a 0", "restart a 1", "restart a 5", "restart a 6")
}

func TestDescriptionOmitsTheRemedy(t *testing.T) {
	if got, want := (Event{Trouble: "replica-down", Text: "a is down; start it"}).Description(), "[replica-down] a is down"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
