package command

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"holdfast/resp"
)

// roundTrip encodes and decodes state, as a handover does.
func roundTrip(t *testing.T, state *State) *State {
	t.Helper()
	encoded, err := state.AppendBinary([]byte("before"))
	if err != nil || !bytes.HasPrefix(encoded, []byte("before")) {
		t.Fatalf("AppendBinary = %q, %v; want the prefix preserved and no error", encoded, err)
	}
	decoded := &State{db: 7, unknown: true} // decoding must overwrite existing values
	if err := decoded.UnmarshalBinary(encoded[len("before"):]); err != nil {
		t.Fatalf("UnmarshalBinary: %v; input %x", err, encoded)
	}
	return decoded
}

// sameState reports whether two states are equal, ignoring their change counters.
func sameState(a, b *State) bool {
	one, two := *a, *b
	one.changes, two.changes = 0, 0
	return reflect.DeepEqual(one, two)
}

// fullState returns a State in which every field is non-zero.
func fullState() *State {
	state := acceptAll(&State{}, "READONLY", "AUTH alice hers", "HELLO 3 SETNAME me", "CLIENT TRACKING on BCAST", "CLIENT NO-TOUCH on", "SELECT 2", "MONITOR",
		"CLIENT NO-EVICT on", "CLIENT SETINFO LIB-NAME x", "CLIENT SETINFO LIB-VER 1", "CLIENT CAPA redirect", "CLIENT CACHING yes", "AUTH bob his", "WATCH k")
	for _, kind := range []string{"subscribe", "psubscribe", "ssubscribe"} {
		state.Confirm([]byte(kind), []byte("one"))
		state.Confirm([]byte(kind), []byte("two"))
	}
	state.Notify(EndpointExternalIP)
	state.deferredOptIn, state.cacheEmpty, state.unknown, state.watchLost = []byte{}, true, true, true
	state.Begin()
	state.Queue(Script, []byte(request("EVAL x 0")), 1<<20, PinModule)
	state.Queue(Select, []byte(request("SELECT 5")), 1<<20, PinNone)
	state.multi.queueLost, state.multi.aborts, state.multi.executing, state.multi.pendingResults = true, true, true, 3
	return state
}

func TestStateSurvivesBinaryRoundTrip(t *testing.T) {
	full := fullState()
	for i, fields := 0, reflect.ValueOf(full).Elem(); i < fields.NumField(); i++ {
		if fields.Field(i).IsZero() {
			t.Errorf("fullState does not set State.%s", fields.Type().Field(i).Name)
		}
	}
	for i, fields := 0, reflect.ValueOf(full.multi).Elem(); i < fields.NumField(); i++ {
		if fields.Field(i).IsZero() {
			t.Errorf("fullState does not set transaction.%s", fields.Type().Field(i).Name)
		}
	}
	for _, state := range []*State{{}, full} {
		if decoded := roundTrip(t, state); !sameState(state, decoded) {
			t.Errorf("before round trip: %+v\nafter: %+v", state, decoded)
		}
	}
}

// Processes with the same format version must be able to decode each other's state. If this test
// fails, a field has moved or a number has changed its meaning. Restore the encoding: see
// formatVersion. The test writes the golden file if it is missing.
func TestStateEncodingIsStable(t *testing.T) {
	name := filepath.Join("testdata", fmt.Sprint("state-", formatVersion))
	encoded, _ := fullState().AppendBinary(nil)
	if golden, err := os.ReadFile(name); err != nil {
		t.Error(err, os.WriteFile(name, encoded, 0o644))
	} else if !bytes.Equal(encoded, golden) {
		t.Errorf("encoding:\n%q, want\n%q", encoded, golden)
	}
}

func TestInvalidStateEncodingIsRejected(t *testing.T) {
	encoded, _ := fullState().AppendBinary(nil)
	newer := bytes.Clone(encoded)
	newer[0]++
	for name, invalid := range map[string][]byte{"empty input": nil, "a newer version": newer, "trailing byte": append(bytes.Clone(encoded), 0)} {
		state := fullState()
		if err := state.UnmarshalBinary(invalid); err == nil {
			t.Errorf("%s: UnmarshalBinary succeeded, want an error", name)
		}
	}
	for n := range encoded {
		state := fullState()
		if err := state.UnmarshalBinary(encoded[:n]); err == nil || !sameState(state, &State{}) {
			t.Fatalf("first %d of %d bytes: want an error and a reset state", n, len(encoded))
		}
	}
}

// FuzzState checks that the state after arbitrary accepted commands survives a round trip, and so
// does any state decoded from arbitrary bytes.
func FuzzState(f *testing.F) {
	encoded, _ := fullState().AppendBinary(nil)
	f.Add("SELECT 3;CLIENT SETNAME me;SUBSCRIBE a b;HELLO 3 AUTH a b SETNAME c;MULTI;SET k v;CLIENT TRACKING on OPTIN;EXEC;AUTH x;WATCH y", encoded)
	f.Add("CLIENT TRACKING on PREFIX a;CLIENT TRACKING off;READONLY;RESET;MONITOR;MULTI;DISCARD;CLIENT CAPA x;UNSUBSCRIBE a", []byte{formatVersion})
	f.Fuzz(func(t *testing.T, commands string, encoded []byte) {
		state := &State{}
		for words := range strings.SplitSeq(commands, ";") {
			applyAccepted(state, []byte(request(words)))
			if decoded := roundTrip(t, state); !sameState(state, decoded) {
				t.Fatalf("after %q, before round trip: %+v\nafter: %+v", words, state, decoded)
			}
		}
		if state := (&State{}); state.UnmarshalBinary(encoded) == nil {
			if decoded := roundTrip(t, state); !sameState(state, decoded) {
				t.Fatalf("before round trip: %+v\nafter: %+v", state, decoded)
			}
		}
	})
}

// applyAccepted updates state as if the server had accepted cmd.
func applyAccepted(state *State, cmd []byte) {
	switch k := KindOf(resp.Name(cmd)); {
	case k == Plain:
	case k == Multi:
		state.Begin()
	case k == Exec || k == Discard:
		state.End()
	case state.InMulti():
		state.Queue(k, cmd, 1<<10, PinNone)
	case k == Reset:
		if next := state.Reset(); next != nil {
			*state = *next
		}
	case k == Subscribe || k == Unsubscribe:
		for _, channel := range resp.Args(nil, cmd)[1:] {
			state.Confirm([]byte(Lower(resp.Name(cmd))), channel)
		}
	case k.Stateful():
		state.Accept(k, cmd)
	}
}
