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

// roundTrip is the state as another process gets it.
func roundTrip(t *testing.T, v *State) *State {
	t.Helper()
	encoded, err := v.AppendBinary([]byte("before"))
	if err != nil || !bytes.HasPrefix(encoded, []byte("before")) {
		t.Fatalf("%q, %v", encoded, err)
	}
	other := &State{db: 7, unknown: true} // nothing of what was there is left
	if err := other.UnmarshalBinary(encoded[len("before"):]); err != nil {
		t.Fatalf("%v: %x", err, encoded)
	}
	return other
}

// sameState reports whether two states are the same but for how often they have changed.
func sameState(a, b *State) bool {
	one, two := *a, *b
	one.changes, two.changes = 0, 0
	return reflect.DeepEqual(one, two)
}

// fullState is a state of which every field has a value of its own.
func fullState() *State {
	v := acceptAll(&State{}, "READONLY", "AUTH alice hers", "HELLO 3 SETNAME me", "CLIENT TRACKING on BCAST", "CLIENT NO-TOUCH on", "SELECT 2", "MONITOR",
		"CLIENT NO-EVICT on", "CLIENT SETINFO LIB-NAME x", "CLIENT SETINFO LIB-VER 1", "CLIENT CAPA redirect", "CLIENT CACHING yes", "AUTH bob his", "WATCH k")
	for _, kind := range []string{"subscribe", "psubscribe", "ssubscribe"} {
		v.Confirm([]byte(kind), []byte("one"))
		v.Confirm([]byte(kind), []byte("two"))
	}
	v.Notify(EndpointExternalIP)
	v.deferredOptIn, v.cacheEmpty, v.unknown, v.watchLost = []byte{}, true, true, true
	v.Begin()
	v.Queue(Script, []byte(request("EVAL x 0")), 1<<20, PinModule)
	v.Queue(Select, []byte(request("SELECT 5")), 1<<20, PinNone)
	v.multi.queueLost, v.multi.aborts, v.multi.executing, v.multi.pendingResults = true, true, true, 3
	return v
}

func TestStateBinaryRoundTrip(t *testing.T) {
	full := fullState()
	for i, fields := 0, reflect.ValueOf(full).Elem(); i < fields.NumField(); i++ {
		if fields.Field(i).IsZero() {
			t.Errorf("%s is not tried", fields.Type().Field(i).Name)
		}
	}
	for i, fields := 0, reflect.ValueOf(full.multi).Elem(); i < fields.NumField(); i++ {
		if fields.Field(i).IsZero() {
			t.Errorf("%s of the transaction is not tried", fields.Type().Field(i).Name)
		}
	}
	for _, v := range []*State{{}, full} {
		if other := roundTrip(t, v); !sameState(v, other) {
			t.Errorf("%+v has become\n%+v", v, other)
		}
	}
}

// TestStateEncodingIsStable: processes of the same version understand each other. If this
// fails, a field has moved or a number means something else: raise the version, and keep the
// form that the failure has written.
func TestStateEncodingIsStable(t *testing.T) {
	name := filepath.Join("testdata", fmt.Sprint("state-", formatVersion))
	encoded, _ := fullState().AppendBinary(nil)
	if golden, err := os.ReadFile(name); err != nil {
		t.Error(err, os.WriteFile(name, encoded, 0o644))
	} else if !bytes.Equal(encoded, golden) {
		t.Errorf("the form is\n%q, not\n%q", encoded, golden)
	}
}

func TestInvalidStateEncodingIsRejected(t *testing.T) {
	encoded, _ := fullState().AppendBinary(nil)
	newer := bytes.Clone(encoded)
	newer[0]++
	for name, other := range map[string][]byte{"nothing": nil, "a newer version": newer, "more": append(bytes.Clone(encoded), 0)} {
		v := fullState()
		if err := v.UnmarshalBinary(other); err == nil {
			t.Errorf("%s is taken for a state", name)
		}
	}
	for n := range encoded {
		v := fullState()
		if err := v.UnmarshalBinary(encoded[:n]); err == nil || !sameState(v, &State{}) {
			t.Fatalf("the first %d bytes of %d are taken for a state", n, len(encoded))
		}
	}
}

// FuzzState has a server accept any commands: their state travels whole. Then it takes
// what the fuzzer says for the form of a state: what is accepted is kept.
func FuzzState(f *testing.F) {
	encoded, _ := fullState().AppendBinary(nil)
	f.Add("SELECT 3;CLIENT SETNAME me;SUBSCRIBE a b;HELLO 3 AUTH a b SETNAME c;MULTI;SET k v;CLIENT TRACKING on OPTIN;EXEC;AUTH x;WATCH y", encoded)
	f.Add("CLIENT TRACKING on PREFIX a;CLIENT TRACKING off;READONLY;RESET;MONITOR;MULTI;DISCARD;CLIENT CAPA x;UNSUBSCRIBE a", []byte{formatVersion})
	f.Fuzz(func(t *testing.T, commands string, encoded []byte) {
		v := &State{}
		for words := range strings.SplitSeq(commands, ";") {
			applyAccepted(v, []byte(request(words)))
			if other := roundTrip(t, v); !sameState(v, other) {
				t.Fatalf("after %q %+v has become\n%+v", words, v, other)
			}
		}
		if v := (&State{}); v.UnmarshalBinary(encoded) == nil {
			if other := roundTrip(t, v); !sameState(v, other) {
				t.Fatalf("%+v has become\n%+v", v, other)
			}
		}
	})
}

// applyAccepted is what a server that finds no fault makes of a command.
func applyAccepted(v *State, cmd []byte) {
	switch k := KindOf(resp.Name(cmd)); {
	case k == Plain:
	case k == Multi:
		v.Begin()
	case k == Exec || k == Discard:
		v.End()
	case v.InMulti():
		v.Queue(k, cmd, 1<<10, PinNone)
	case k == Reset:
		if left := v.Reset(); left != nil {
			*v = *left
		}
	case k == Subscribe || k == Unsubscribe:
		for _, channel := range resp.Args(nil, cmd)[1:] {
			v.Confirm([]byte(Lower(resp.Name(cmd))), channel)
		}
	case k.Stateful():
		v.Accept(k, cmd)
	}
}
