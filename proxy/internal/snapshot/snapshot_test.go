package snapshot

import (
	"strings"
	"testing"

	"holdfast/internal/e2e/upgrade"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// Package proxy compares whole sessions with the snapshots that earlier releases wrote.

func TestFormatHasExplicitTagsAndConstants(t *testing.T) {
	upgrade.CheckJSONTags(t, Session{})
	upgrade.CheckConstValues(t, WroteNowhere)
}

func TestDecodeRestoresStateAndCommands(t *testing.T) {
	get := command.Encode("GET", "k")
	s := Session{ID: 7, State: &command.State{}, Pending: &inflight.Queue{}}
	s.State.Accept(command.Select, command.Encode("SELECT", "5"))
	s.Pending.Push(inflight.Entry{}, get)
	s.Pending.MarkSent(3)
	form, err := s.Encode()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(form)
	if err != nil || got.ID != 7 || got.State.DB() != 5 || string(got.Pending.Unsent()) != string(get[3:]) {
		t.Errorf("%s is decoded as %+v, %v", form, got, err)
	}
}

func TestDecodeRefusesInvalidSnapshots(t *testing.T) {
	for form, want := range map[string]string{
		`{"Form":1`:  "unexpected end",
		`{"Form":2}`: "unsupported client snapshot version 2",
		`{"Form":1,"Log":"YWJj","Due":[[4,0,0,0]]}`:          "have 3 bytes, expected 4",
		`{"Form":1,"Log":"YWJj","Sent":4,"Due":[[3,0,0,0]]}`: "with 4 marked as sent",
	} {
		if _, err := Decode([]byte(form)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %q", form, err, want)
		}
	}
}
