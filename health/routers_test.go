package health

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"holdfast/doctor"
	"holdfast/vip"
)

// router returns the fixture's only router.
func (f *fixture) router() *vip.Stats { return &f.routers[0] }

func TestRouterTroubles(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*vip.Stats)
		want   string
	}{
		"backup": {func(r *vip.Stats) { r.State = vip.Backup }, ""},
		"fault": {func(r *vip.Stats) { r.State, r.Why = vip.Fault, "interface eth0 is down" },
			"vip redis: this machine cannot own 10.0.0.100: interface eth0 is down"},
		"rejected": {func(r *vip.Stats) { r.Rejected["ttl"], r.Rejected["password"] = 1, 20 },
			"vip redis: holdfast recently rejected VRRP adverts (count by reason: password 20, ttl 1), so two machines may own the addresses at once; compare the VRRP settings of all machines"},
		"alarm":   {func(r *vip.Stats) { r.Alarms["two_owners"] = 3 }, "vip redis: VRRP conflicts were detected recently (count by kind: two_owners 3); see the log for details"},
		"failure": {func(r *vip.Stats) { r.Failures["take"] = 1 }, "vip redis: network operations failed recently (count by operation: take 1); see the log for the errors"},
	} {
		t.Run(name, func(t *testing.T) {
			f := healthyFixture()
			c.change(f.router())
			st := f.server().status()
			if c.want == "" && len(st.Troubles) > 0 || c.want != "" && !slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.Text == c.want }) {
				t.Errorf("troubles = %q, want %q", st.Troubles, c.want)
			}
			if !st.Ready {
				t.Error("Ready = false, but readiness must not depend on who owns the addresses")
			}
		})
	}
}

// Router statistics appear unchanged in /status. Without virtual addresses, the list is empty and
// the other outputs omit them.
func TestRoutersAreShownOnlyIfConfigured(t *testing.T) {
	f := healthyFixture()
	_, body := f.get(t, "/status")
	var st Status
	if err := json.Unmarshal([]byte(body), &st); err != nil {
		t.Fatal(err)
	}
	if r := st.Routers[0]; r.State != vip.Master || !r.Lease.Held || r.Peer.Priority != 100 || r.Rejected["ttl"] != 0 {
		t.Errorf("router = %+v, want the fixture's values", r)
	}
	f.routers = nil
	if _, body := f.get(t, "/status"); !strings.Contains(body, `"vip": []`) {
		t.Error("/status lacks an empty vip list")
	}
	if _, body := f.get(t, "/"); strings.Contains(body, "Virtual addresses") {
		t.Error("the page has a table of virtual addresses although there are none")
	}
	if _, body := f.get(t, "/metrics"); strings.Contains(body, "holdfast_vip_") {
		t.Error("vip metrics are exported although there are no virtual addresses")
	}
	var text strings.Builder
	if err := f.server().status().WriteText(&text); err != nil || strings.Contains(text.String(), "vip") {
		t.Errorf("WriteText = %v, want nil and no mention of vip:\n%s", err, text.String())
	}
}
