package health

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"holdfast/proxy"
	"holdfast/sentinel"
)

// fixtureWithMasters returns a fixture with the named entries. NAME/replicas stands for listeners
// with role: replica, and a leading "!" marks an entry that is not served.
func fixtureWithMasters(entries string) *fixture {
	f := healthyFixture()
	healthy := *f.master()
	f.sentinel.Masters, f.proxy.Masters = nil, nil
	for entry := range strings.FieldsSeq(entries) {
		m := healthy
		name, unserved := strings.CutPrefix(entry, "!")
		if m.View.Name = name; unserved {
			m.View.State = sentinel.Doubt
		}
		if strings.HasSuffix(name, "/replicas") {
			f.sentinel.Deputies = append(f.sentinel.Deputies, &m.View)
		} else {
			f.sentinel.Masters = append(f.sentinel.Masters, m)
		}
		f.proxy.Masters = append(f.proxy.Masters, proxy.MasterStats{Name: name})
	}
	return f
}

func TestReadinessWithReplicaListeners(t *testing.T) {
	for entries, ready := range map[string]bool{
		"a a/replicas":                true,
		"a !a/replicas":               true,
		"!a a/replicas":               false,
		"a/replicas !a":               false,
		"!a !a/replicas":              false,
		"a/replicas":                  true,
		"!a/replicas":                 false,
		"!a/replicas b/replicas":      true,
		"!a a/replicas b":             true,
		"!a a/replicas !b b/replicas": false,
		"!a b/replicas":               true,
	} {
		t.Run(entries, func(t *testing.T) {
			f := fixtureWithMasters(entries)
			check := func(path string, ready bool) {
				t.Helper()
				want := map[bool]int{true: http.StatusOK, false: http.StatusServiceUnavailable}[ready]
				if code, body := f.get(t, path); code != want || strings.TrimSpace(body) == "" {
					t.Errorf("GET %s = %d %q, want %d with a text", path, code, body, want)
				}
			}
			check("/readyz", ready)
			for entry := range strings.FieldsSeq(entries) {
				name, unserved := strings.CutPrefix(entry, "!")
				check("/readyz?master="+name, !unserved)
			}
			var st Status
			_, body := f.get(t, "/status")
			if err := json.Unmarshal([]byte(body), &st); err != nil || st.Ready != ready {
				t.Errorf("ready in /status = %v (%v), want %v", st.Ready, err, ready)
			}
		})
	}
}

func TestReadyzNamesTheEntryOfAMasterWithOnlyReplicaListeners(t *testing.T) {
	if code, body := fixtureWithMasters("a/replicas").get(t, "/readyz?master=a"); code != http.StatusNotFound || !strings.Contains(body, "?master=a/replicas") {
		t.Errorf("got %d %q, want 404 and the name to use", code, body)
	}
}
