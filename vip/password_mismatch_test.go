package vip

import (
	"testing"
	"time"

	"holdfast/config"
)

func TestElectionWithOtherPassword(t *testing.T) {
	for name, c := range map[string]struct {
		before            State
		priority, adverts int // of the other router, one a second; this one has priority 100
		onLink            bool
		want              State
	}{
		"backup waits":              {Backup, 200, 10, true, Backup},
		"backup does not preempt":   {Backup, 50, 10, true, Backup},
		"master resigns":            {Backup, priorityResign, 1, true, Master},
		"better master":             {Master, 200, 1, true, Backup},
		"worse master steps down":   {Master, 50, 1, true, Master},
		"worse master stays":        {Master, 50, 2, true, Backup},
		"routed master":             {Backup, 50, 10, false, Backup},
		"routed resignation":        {Backup, priorityResign, 1, false, Backup},
		"routed advert to a master": {Master, priorityOwner, 10, false, Master},
	} {
		v, now := config.DefaultVIP(), time.Unix(0, 0)
		v.Version, v.Priority, v.Preempt = 2, 100, true
		m := newMachine(v, letterAddr("B"), now)
		m.onFitness(now, Fitness{Standing: Able})
		if c.before == Master {
			m.onInherit(now)
		}
		for range c.adverts {
			m.onOtherPassword(now, letterAddr("A"), advert{version: 2, priority: c.priority, interval: time.Second}, c.onLink)
			now = now.Add(time.Second)
			m.tick(now)
		}
		if m.state != c.want || c.before == Backup && c.want == Backup && m.transitions[Master] > 0 {
			t.Errorf("%s: state = %s after %v, want %s", name, m.state, m.transitions, c.want)
		}
	}
}

func TestOtherGroupWithOtherPasswordIsIgnored(t *testing.T) {
	d := capturedPackets(t)["v2-pass"]
	a, _ := decode(d)
	v := config.VIP{RouterID: 51, Version: 2, AdvertInterval: config.Duration(a.interval), Addresses: parseAddrs("10.77.0.200"), Password: "another"}
	if _, r := newAdvertFilter(v, letterAddr("B"), nil, nil).accept(d); r == nil || r.reason != badPassword || r.onlyPassword {
		t.Errorf("rejection = %+v, want one that keeps the advert out of the election", r)
	}
}
