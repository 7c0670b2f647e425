package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// A master that hangs is served until the Sentinels act, so the outage began before the Failover.
func TestFailoverReasonIncludesEarlierSilence(t *testing.T) {
	now := time.Now()
	for status, want := range map[Status]string{StatusTimeout: "fenced (after 25s without a reply)", StatusMaster: "fenced"} {
		m := &Machine{now: now, addr: "a:1", lastReplyAt: now.Add(-25 * time.Second), view: View{State: Serving}, probes: map[string]Probe{"a:1": {Status: status}}}
		if m.beginOutage("fenced"); m.outage.Why != want {
			t.Errorf("got %q, want %q", m.outage.Why, want)
		}
	}
}

func TestDetectionFollowsTheQuorum(t *testing.T) {
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	// A Sentinel is "flags last-ok-ping-reply last-ping-sent down-after-milliseconds". holdfast last
	// heard the master 10 s ago.
	const hears, down, tilt = "master 300 0 25000", "master,s_down 30000 29000 25000", "tilt 30000 29000 25000"
	for name, c := range map[string]struct {
		sentinels []string
		want      Detection
	}{
		"counts from the pending PING": {[]string{"master 10000 9000 25000", "master 10000 9000 25000", hears},
			Detection{Hearing: 1, DownAt: now.Add(16 * time.Second), DownAfter: 25 * time.Second}},
		"or else from the last reply": {[]string{"master 10000 0 25000", "master 10000 0 25000"},
			Detection{DownAt: now.Add(15 * time.Second), DownAfter: 25 * time.Second}},
		"the second of three decides": {[]string{"master 10000 0 7200000", down, "master 10000 0 60000"},
			Detection{DownAt: now.Add(50 * time.Second), DownAfter: time.Minute}},
		"agreed":               {[]string{down, down, hears}, Detection{Agreed: true, Hearing: 1}},
		"only one is cut off":  {[]string{down, hears, hears}, Detection{Hearing: 2}},
		"TILT mode is no vote": {[]string{down, tilt, tilt}, Detection{}},
	} {
		m := New("m", Options{}, now)
		m.addr, m.lastReplyAt = "a:1", now.Add(-10*time.Second)
		m.probes[m.addr] = Probe{Status: StatusConnFailed}
		tally := Tally{Known: 3}
		for _, text := range c.sentinels {
			f := strings.Fields(text)
			r := Report{Addr: m.addr, ReceivedAt: now, Tilt: text == tilt}
			r.ParseMaster(map[string]string{"quorum": "2", "flags": f[0], "last-ok-ping-reply": f[1], "last-ping-sent": f[2], "down-after-milliseconds": f[3]})
			tally.Reachable = append(tally.Reachable, r)
		}
		if got := m.detection(tally); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// A report from just before a crash does not mean that the Sentinel still reaches the master.
func TestReportFromBeforeCrashStartsTheWait(t *testing.T) {
	now := time.Now()
	m := New("m", Options{}, now)
	m.addr, m.lastReplyAt = "a:1", now.Add(-900*time.Millisecond)
	m.probes[m.addr] = Probe{Status: StatusConnFailed}
	r := Report{Addr: m.addr, ReceivedAt: now}
	r.ParseMaster(map[string]string{"quorum": "1", "last-ok-ping-reply": "0", "down-after-milliseconds": "5000"})
	if got := m.detection(Tally{Known: 1, Reachable: []Report{r}}); got.Hearing != 0 || !got.DownAt.Equal(now.Add(5*time.Second)) {
		t.Errorf("got %+v, want a wait of 5 s", got)
	}
}

func TestObservationsBecomeStale(t *testing.T) {
	const links, list = "{Links:true Attached:true List:false}", "{Links:false Attached:false List:true}"
	for _, c := range []struct{ first, then, want string }{
		{"master", "wait", "{Links:false Attached:false List:false}"},
		{"master", "A refuses-connections", links},
		{"master", "A hangs", links},
		{"master", "A replies replica", links},
		{"master", "A replies loading", links},
		{"master", "A replies noauth", links},
		{"master", "s1 s2 s3 unreachable", list},
		{"master", "s1 reports A epoch 1 failover-state wait_promotion replicas B selected B", links}, // A is no longer probed
		{"noauth", "wait", "{Links:false Attached:true List:false}"},
		{"master info refused", "wait", "{Links:false Attached:true List:false}"},
	} {
		s := newScenario(t)
		s.play("set fence_timeout 60s\n0 watch s1 s2 s3\n0 A replies " + c.first + "\n0 B replies replica\n0 s1 s2 s3 reports A epoch 1 replicas B\n5000 " + c.then + "\n15000 wait\n")
		stats := s.last
		if got := fmt.Sprintf("%+v", stats.Stale); got != c.want {
			t.Errorf("%s, then %s: got %s, want %s", c.first, c.then, got, c.want)
		}
		if len(stats.Replicas) != 1 || stats.Replicas[0].LinkUnknown {
			t.Errorf("%s, then %s: decisions must keep the last observation, got %+v", c.first, c.then, stats.Replicas)
		}
	}
}

func TestMaskKeepsOnlyCurrentObservations(t *testing.T) {
	linked := Replica{Flags: "slave", Role: "slave", Master: "a:1", LinkUp: true, Sync: "online", Lag: 7}
	bySentinel := Replica{Flags: "slave", Role: "slave", Master: "a:1", LinkUp: true, Lag: -1}
	dead := bySentinel
	dead.Flags = "s_down,slave"
	for name, c := range map[string]struct {
		stale    Stale
		in, want Replica
	}{
		"all reply":                       {Stale{}, linked, linked},
		"master silent":                   {Stale{Links: true}, linked, Replica{Flags: "slave", Role: "slave", Master: "a:1", Lag: -1, LinkUnknown: true}},
		"Sentinels silent":                {Stale{List: true}, linked, Replica{LinkUp: true, Sync: "online", Lag: 7}},
		"no INFO from the master":         {Stale{Attached: true}, bySentinel, bySentinel},
		"no INFO, Sentinels silent":       {Stale{Attached: true, List: true}, bySentinel, Replica{Lag: -1, LinkUnknown: true}},
		"no INFO, replica dead":           {Stale{Attached: true}, dead, Replica{Flags: dead.Flags, Lag: -1, LinkUnknown: true}},
		"old master that has not replied": {Stale{}, Replica{Flags: "slave", Role: "slave", Lag: 900, Behind: 3}, Replica{Flags: "slave", Role: "slave", Lag: -1}},
	} {
		in := []Replica{c.in}
		if got := c.stale.Mask(in)[0]; got != c.want || in[0] != c.in {
			t.Errorf("%s: got %+v, want %+v; the input is now %+v", name, got, c.want, in[0])
		}
	}
}
