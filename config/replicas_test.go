package config

import "testing"

func TestReplicasParsesAndFormats(t *testing.T) {
	for text, want := range map[string]Replicas{"master": AckMaster, "all": AckAll, "1": 1, "100": 100} {
		var r Replicas
		if err := r.UnmarshalText([]byte(text)); err != nil || r != want || r.String() != text {
			t.Errorf("UnmarshalText(%s) = %d, error %v", text, r, err)
		}
	}
	for _, text := range []string{"", "-1", "101", "one", "ALLE", "1.0"} {
		if new(Replicas).UnmarshalText([]byte(text)) == nil {
			t.Errorf("UnmarshalText(%q) succeeded, want an error", text)
		}
	}
}
