package health

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"holdfast/doctor"
	"holdfast/vip"
)

// router is the only one.
func (f *fixture) router() *vip.Stats { return &f.routers[0] }

func TestRouterTroubles(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*vip.Stats)
		want   string
	}{
		"backup": {func(r *vip.Stats) { r.State = vip.Backup }, ""},
		"fault": {func(r *vip.Stats) { r.State, r.Why = vip.Fault, "interface eth0 is down" },
			"vip redis: this node cannot own 10.0.0.100: interface eth0 is down"},
		"rejected": {func(r *vip.Stats) { r.Rejected["ttl"], r.Rejected["password"] = 1, 20 },
			"vip redis: adverts were rejected since the start (password 20, ttl 1): their sender may own the addresses at the same time as another node"},
		"alarm":   {func(r *vip.Stats) { r.Alarms["two_owners"] = 3 }, "vip redis: alarms since the start: two_owners 3"},
		"failure": {func(r *vip.Stats) { r.Failures["take"] = 1 }, "vip redis: operations that the system has refused since the start: take 1"},
	} {
		t.Run(name, func(t *testing.T) {
			f := healthyFixture()
			c.change(f.router())
			st := f.server().status()
			if c.want == "" && len(st.Troubles) > 0 || c.want != "" && !slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.Text == c.want }) {
				t.Errorf("%q, want %q", st.Troubles, c.want)
			}
			if !st.Ready {
				t.Error("who comes to this node can be served, whoever owns the addresses")
			}
		})
	}
}

// Scripts read it as it is; without virtual addresses nobody sees any of it.
func TestRoutersInStatus(t *testing.T) {
	f := healthyFixture()
	_, body := f.get(t, "/status")
	var st Status
	if err := json.Unmarshal([]byte(body), &st); err != nil {
		t.Fatal(err)
	}
	if r := st.Routers[0]; r.State != vip.Master || !r.Lease.Held || r.Peer.Priority != 100 || r.Rejected["ttl"] != 0 {
		t.Errorf("%+v", r)
	}
	f.routers = nil
	if _, body := f.get(t, "/status"); !strings.Contains(body, `"vip": []`) {
		t.Error("no empty list in the status")
	}
	if _, body := f.get(t, "/"); strings.Contains(body, "Virtual addresses") {
		t.Error("the page has a table of nothing")
	}
	if _, body := f.get(t, "/metrics"); strings.Contains(body, "holdfast_vip_") {
		t.Error("there are metrics of nothing")
	}
	var text strings.Builder
	if err := f.server().status().WriteText(&text); err != nil || strings.Contains(text.String(), "vip") {
		t.Errorf("%v %s", err, text.String())
	}
}
