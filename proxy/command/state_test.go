package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/resp"
)

// replayLines returns the replay of state, one string per command.
func replayLines(state *State) (list []string) {
	for _, step := range state.Replay() {
		rest := step.Cmd
		for len(rest) > 0 {
			var req resp.Request
			n, done, err := req.Scan(rest)
			if !done || err != nil {
				return append(list, fmt.Sprintf("not a request: %q", rest))
			}
			var words []string
			for _, a := range resp.Args(nil, rest[:n]) {
				words = append(words, string(a))
			}
			list = append(list, strings.Join(words, " "))
			rest = rest[n:]
		}
	}
	return list
}

// acceptAll applies the commands to state in order, as if the server had accepted them.
func acceptAll(state *State, commands ...string) *State {
	for _, words := range commands {
		cmd := []byte(request(words))
		state.Accept(KindOf(resp.Name(cmd)), cmd)
	}
	return state
}

func TestReplayRestoresAcceptedSettings(t *testing.T) {
	for commands, want := range map[string]string{
		"":                                  "",
		"SELECT 3":                          "SELECT 3",
		"SELECT 3;SELECT 0":                 "",
		"select 7":                          "SELECT 7",
		"CLIENT SETNAME me":                 "CLIENT SETNAME me",
		"client setname a;CLIENT SETNAME b": "CLIENT SETNAME b",
		"HELLO 3 AUTH u p SETNAME me":       "CLIENT SETNAME me",
		"HELLO 3 SETNAME me;HELLO 2":        "CLIENT SETNAME me",
		"CLIENT SETINFO LIB-NAME x":         "CLIENT SETINFO LIB-NAME x",
		"CLIENT SETINFO lib-ver 1;CLIENT SETINFO LIB-NAME x": "CLIENT SETINFO LIB-NAME x;CLIENT SETINFO lib-ver 1",
		"CLIENT CAPA redirect":                               "CLIENT CAPA redirect",
		"CLIENT NO-EVICT on":                                 "CLIENT NO-EVICT on",
		"CLIENT NO-EVICT on;CLIENT NO-EVICT OFF":             "",
		"CLIENT NO-TOUCH ON":                                 "CLIENT NO-TOUCH ON",
		"CLIENT TRACKING on BCAST PREFIX a PREFIX b":         "CLIENT TRACKING on BCAST PREFIX a PREFIX b",
		"CLIENT TRACKING on;CLIENT TRACKING off":             "",
		"CLIENT TRACKING on OPTIN;CLIENT CACHING yes":        "CLIENT TRACKING on OPTIN;CLIENT CACHING yes",
		"CLIENT CACHING yes;CLIENT TRACKING off":             "",
		"CLIENT CAPA redirect;CLIENT CAPA new":               "CLIENT CAPA redirect new",
		"CLIENT GETNAME":                                     "",
		"CLIENT ID":                                          "",
		"CLIENT KILL x":                                      "",
		"READONLY":                                           "READONLY",
		"READONLY;READWRITE":                                 "",
		"MONITOR":                                            "MONITOR",
		"WATCH a b":                                          "", // never replayed: the keys may have changed in the meantime
		"WATCH a;UNWATCH":                                    "",
		"AUTH p":                                             "", // part of the login
	} {
		state := &State{}
		if commands != "" {
			acceptAll(state, strings.Split(commands, ";")...)
		}
		if got := strings.Join(replayLines(state), ";"); got != want {
			t.Errorf("%s: replay = %q, want %q", commands, got, want)
		}
	}
	if steps := (*State)(nil).Replay(); steps != nil {
		t.Errorf("replay of a nil State = %v, want nil", steps)
	}
}

func TestEmptySetNameClearsClientName(t *testing.T) {
	state := acceptAll(&State{}, "CLIENT SETNAME me")
	state.Accept(Client, Encode("CLIENT", "SETNAME", ""))
	if got := replayLines(state); len(got) > 0 {
		t.Errorf("replay = %q, want none", got)
	}
}

func TestAuthAndHelloRecordLoginAndProtocol(t *testing.T) {
	for commands, want := range map[string]struct {
		user, pass string
		proto      int
	}{
		"AUTH secret":                            {"default", "secret", 0},
		"AUTH alice hers":                        {"alice", "hers", 0},
		"AUTH alice hers;AUTH secret":            {"default", "secret", 0},
		"HELLO 3":                                {"", "", 3},
		"HELLO 3 AUTH alice hers":                {"alice", "hers", 3},
		"HELLO 2 SETNAME auth AUTH alice hers":   {"alice", "hers", 2},
		"hello 3 auth alice hers setname x":      {"alice", "hers", 3},
		"HELLO 3 AUTH alice hers;HELLO":          {"alice", "hers", 3},
		"HELLO 3 AUTH auth setname SETNAME auth": {"auth", "setname", 3},
	} {
		state := acceptAll(&State{}, strings.Split(commands, ";")...)
		login := Identity{}
		if state.login != nil {
			login = *state.login
		}
		if login.User != want.user || login.Pass != want.pass || state.proto != want.proto || state.RESP3() != (want.proto == 3) {
			t.Errorf("%s: login %q %q, proto %d", commands, login.User, login.Pass, state.proto)
		}
	}
}

// Settings are replayed before subscriptions, because RESP2 forbids them in subscribed mode. MULTI
// comes last, because it would queue the other commands.
func TestReplaySendsSettingsThenSubscriptionsThenMulti(t *testing.T) {
	state := acceptAll(&State{}, "READONLY", "CLIENT TRACKING on", "CLIENT NO-TOUCH on", "SELECT 2", "MONITOR", "CLIENT NO-EVICT on",
		"CLIENT SETINFO LIB-NAME x", "CLIENT SETNAME me")
	state.Confirm([]byte("ssubscribe"), []byte("s"))
	state.Confirm([]byte("psubscribe"), []byte("p*"))
	state.Confirm([]byte("subscribe"), []byte("c"))
	state.Begin()
	state.Queue(Plain, []byte(request("SET k v")), 1<<20, PinNone)
	got := replayLines(state)
	want := []string{"CLIENT SETNAME me", "CLIENT SETINFO LIB-NAME x", "CLIENT NO-EVICT on", "CLIENT NO-TOUCH on", "SELECT 2",
		"CLIENT TRACKING on", "READONLY", "MONITOR", "SUBSCRIBE c", "PSUBSCRIBE p*", "SSUBSCRIBE s", "MULTI", "SET k v"}
	if !slices.Equal(got, want) {
		t.Errorf("replay = %q,\nwant %q", got, want)
	}
}

// Each step expects one reply per command, or per channel for SUBSCRIBE.
func TestReplayStepsCountExpectedReplies(t *testing.T) {
	state := acceptAll(&State{}, "SELECT 2")
	for i := range 3*subscribeBatch + 7 {
		state.Confirm([]byte("subscribe"), fmt.Appendf(nil, "channel-%d", i))
	}
	state.Begin()
	for range 5 {
		state.Queue(Plain, []byte(request("SET k v")), 1<<20, PinNone)
	}
	channels, largest := 0, 0
	for _, step := range state.Replay() {
		args := resp.Args(nil, step.Cmd)
		if name := string(args[0]); name == "SUBSCRIBE" {
			channels += step.Replies
			largest = max(largest, len(args)-1)
			if step.Replies != len(args)-1 {
				t.Errorf("SUBSCRIBE with %d channels: Replies = %d", len(args)-1, step.Replies)
			}
		} else if name == "SET" && step.Replies != 5 || name != "SET" && step.Replies != 1 {
			t.Errorf("%s: unexpected Replies = %d", name, step.Replies)
		}
	}
	if channels != 3*subscribeBatch+7 || largest > subscribeBatch {
		t.Errorf("replayed %d channels, largest batch %d", channels, largest)
	}
}

func TestSubscriptionsAreCountedByFamily(t *testing.T) {
	state := &State{}
	for _, kind := range []string{"subscribe", "psubscribe", "ssubscribe"} {
		state.Confirm([]byte(kind), []byte("x"))
		state.Confirm([]byte(kind), []byte("x"))
	}
	if !state.Subscribed() || !state.ReceivesPushes() || len(state.subs[familyChannel]) != 1 || len(state.subs[familyPattern]) != 1 || len(state.subs[familyShard]) != 1 {
		t.Fatalf("after subscribing twice in each family: subs = %v, want one per family", state.subs)
	}
	state.Confirm([]byte("unsubscribe"), []byte("x"))
	state.Confirm([]byte("unsubscribe"), nil)
	if len(state.subs[familyChannel]) != 0 || len(state.subs[familyPattern]) != 1 || len(state.subs[familyShard]) != 1 {
		t.Fatalf("after UNSUBSCRIBE: subs = %v, want only the pattern and the shard channel", state.subs)
	}
	state.Confirm([]byte("sunsubscribe"), []byte("x"))
	state.Confirm([]byte("punsubscribe"), []byte("x"))
	if state.Subscribed() || state.ReceivesPushes() {
		t.Fatalf("after unsubscribing in every family: subs = %v, want none", state.subs)
	}
	state.Confirm(nil, nil) // an empty confirmation must not panic
}

func TestConfirmationsCountsOnePerChannel(t *testing.T) {
	state := &State{}
	for _, ch := range []string{"a", "b", "c"} {
		state.Confirm([]byte("subscribe"), []byte(ch))
	}
	state.Confirm([]byte("psubscribe"), []byte("p"))
	for words, want := range map[string]int{
		"SUBSCRIBE a": 1, "SUBSCRIBE a b a": 3, "PSUBSCRIBE x y": 2, "UNSUBSCRIBE x": 1, "UNSUBSCRIBE": 3, "unsubscribe": 3,
		"PUNSUBSCRIBE": 1, "SUNSUBSCRIBE": 1, "punsubscribe a b": 2,
	} {
		if got := state.Confirmations([]byte(request(words))); got != want {
			t.Errorf("Confirmations(%s) = %d, want %d", words, got, want)
		}
	}
}

// A state change inside a transaction applies only if EXEC ran the command successfully.
func TestExecAppliesOnlySuccessfulCommands(t *testing.T) {
	for reply, want := range map[string]string{
		array(okReply, okReply, okReply):                 "CLIENT SETNAME me;SELECT 5",
		array(okReply, "-ERR out of range\r\n", okReply): "CLIENT SETNAME me;SELECT 1",
		array("-ERR\r\n", okReply, "-ERR\r\n"):           "SELECT 5",
		"*-1\r\n":                                        "SELECT 1",
		"_\r\n":                                          "SELECT 1",
		"-EXECABORT no\r\n":                              "SELECT 1",
		"":                                               "CLIENT SETNAME me;SELECT 5", // the reply was too large to inspect
	} {
		state := acceptAll(&State{}, "SELECT 1", "WATCH k")
		state.Begin()
		for _, words := range []string{"SET k v", "SELECT 5", "CLIENT SETNAME me"} {
			cmd := []byte(request(words))
			state.Queue(KindOf(resp.Name(cmd)), cmd, 1<<20, PinNone)
		}
		state.Execute([]byte(reply), nil)
		if got := strings.Join(replayLines(state), ";"); got != want {
			t.Errorf("EXEC reply %q: replay = %q, want %q", reply, got, want)
		}
		if state.multi != nil || state.watching || state.watchLost {
			t.Errorf("EXEC reply %q: transaction or WATCH not cleared: %+v", reply, state)
		}
	}
}

func TestTransactionQueueIsBounded(t *testing.T) {
	state := &State{}
	state.Begin()
	set := []byte(request("SET k v"))
	for range 10 {
		state.Queue(Plain, set, 3*len(set), PinNone)
	}
	if len(state.multi.queue) > 3*len(set) || !state.multi.queueLost {
		t.Errorf("queue retains %d bytes, want it dropped", len(state.multi.queue))
	}
	if got := replayLines(state); len(got) != 2 || got[0] != "MULTI" || got[1] != "HOLDFAST.QUEUE.NOT.KEPT" {
		t.Errorf("replay = %q, want MULTI and Abort", got)
	}
	state.Execute(nil, nil)
	if got := replayLines(state); len(got) > 0 {
		t.Errorf("replay after EXEC = %q, want none", got)
	}
}

func TestRejectedCommandAbortsOrEndsTransaction(t *testing.T) {
	for k, want := range map[Kind]string{
		Plain: "MULTI;HOLDFAST.QUEUE.NOT.KEPT", Select: "MULTI;HOLDFAST.QUEUE.NOT.KEPT",
		Exec: "", Discard: "", NullExec: "",
	} {
		state := &State{}
		state.Begin()
		state.Queue(Plain, []byte(request("SET k v")), 1<<20, PinNone)
		state.RecordRejected(k)
		if got := strings.Join(replayLines(state), ";"); got != want {
			t.Errorf("kind %d: replay = %q, want %q", k, got, want)
		}
	}
	(*State)(nil).RecordRejected(Plain)
	state := &State{}
	if state.RecordRejected(Plain); state.multi != nil {
		t.Error("RecordRejected started a transaction")
	}
}

func TestRedirectedTrackingMakesStateUnknown(t *testing.T) {
	if acceptAll(&State{}, "CLIENT TRACKING on redirect 7", "CLIENT TRACKING off").Known() || !acceptAll(&State{}, "CLIENT TRACKING on BCAST").Known() {
		t.Error("want Known = false with REDIRECT and true without")
	}
}

// The cost of each command grows with the stored capabilities and prefixes, so they must be
// bounded.
func TestAccumulatedSettingsAreBounded(t *testing.T) {
	state := acceptAll(&State{}, "CLIENT CAPA redirect", "HELLO 3")
	for i := range 2000 {
		acceptAll(state, fmt.Sprint("CLIENT CAPA word", i), fmt.Sprint("CLIENT TRACKING on BCAST PREFIX k", i))
	}
	if stored := string(state.settings[settingCapa]); len(stored) > 500 || !strings.Contains(stored, "redirect") {
		t.Errorf("stored capabilities take %d bytes, want at most 500 and including redirect", len(stored))
	}
	if stored := state.settings[settingTracking]; len(stored) > 500 || !state.Tracks() || state.Known() {
		t.Errorf("stored prefixes take %d bytes; Tracks = %v, Known = %v", len(stored), state.Tracks(), state.Known())
	}
}
