package inflight

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/e2e/upgrade"
	"holdfast/proxy/command"
)

// testTable lists a read, two writes and a blocking write.
var testTable = command.ParseTable([]byte("*4\r\n" + tableRow("get", "readonly") + tableRow("set", "write") + tableRow("incr", "write") + tableRow("blpop", "write", "blocking")))

func tableRow(name string, flags ...string) string {
	row := "*6\r\n" + string(command.Encode(name)[len("*1\r\n"):]) + ":-2\r\n*" + string(rune('0'+len(flags))) + "\r\n"
	for _, flag := range flags {
		row += "+" + flag + "\r\n"
	}
	return row + ":1\r\n:1\r\n:1\r\n"
}

func parse(line string) (Entry, []byte) {
	cmd := command.Encode(strings.Fields(line)...)
	return Entry{Kind: testTable.Lookup(cmd).Kind}, cmd
}

// sentQueue returns a queue of commands that have all been written.
func sentQueue(lines ...string) *Queue {
	q := &Queue{}
	for _, line := range lines {
		q.Push(parse(line))
	}
	q.MarkSentShared(len(q.Bytes()))
	return q
}

// describe returns the commands of q, with "uncertain" or "zero" for a synthetic reply.
func describe(q *Queue) string {
	var all []string
	for e, cmd := range q.All() {
		var words []string
		for i, line := range strings.Split(string(cmd), "\r\n") {
			if i > 0 && i%2 == 0 {
				words = append(words, line)
			}
		}
		if e.Kind == command.LocalReply {
			words = []string{map[Reply]string{ReplyUncertain: "uncertain", ReplyWaitZero: "zero"}[e.Reply()]}
		}
		all = append(all, strings.Join(words, " "))
	}
	return strings.Join(all, ", ")
}

func TestFate(t *testing.T) {
	for _, tc := range []struct {
		cmd   string
		flags Flags
		ev    Evidence
		want  Fate
	}{
		{"SET k v", 0, Evidence{Unsent: true}, Resend},
		{"SET k v", 0, Evidence{Refused: true}, Reissue},
		{"SET k v", 0, Evidence{Refused: true, Exhausted: true}, Reissue},
		{"SET k v", 0, Evidence{}, Uncertain},
		{"SET k v", 0, Evidence{ReissueBlocking: true}, Uncertain},
		{"SET k v", 0, Evidence{Replica: true}, Resend},
		{"SET k v", 0, Evidence{Tx: TxQueued}, Resend},
		{"GET k", 0, Evidence{}, Resend},
		{"GET k", 0, Evidence{Tx: TxExecuting}, Uncertain},
		{"GET k", 0, Evidence{Exhausted: true}, Suspect},
		{"INFO", 0, Evidence{}, Resend},
		{"SELECT 1", 0, Evidence{}, Resend},
		{"SELECT 1", 0, Evidence{Tx: TxExecuting}, LosesState},
		{"CLIENT KILL ID 7", 0, Evidence{}, Uncertain},
		{"CLIENT LIST ID 7", 0, Evidence{Unsent: true, NamesClient: true}, Uncertain},
		{"BLPOP k 1", 0, Evidence{}, Uncertain},
		{"BLPOP k 1", 0, Evidence{ReissueBlocking: true}, Reissue},
		{"BLPOP k 1", 0, Evidence{ReissueBlocking: true, ClientLeft: true}, Uncertain},
		{"GET k", Large, Evidence{}, Uncertain},
		{"SET k v", Large, Evidence{Unsent: true}, TooLarge},
		{"SET k v", Large, Evidence{Refused: true}, TooLarge},
		{"WATCH k", Large, Evidence{Unsent: true}, LosesState},
	} {
		e, cmd := parse(tc.cmd)
		if e.Flags, tc.ev.Table = tc.flags, testTable; e.Has(Large) {
			cmd = nil
		}
		if got := e.Fate(cmd, tc.ev); got != tc.want {
			t.Errorf("%s, flags %#x, %+v: Fate = %d, want %d", tc.cmd, tc.flags, tc.ev, got, tc.want)
		}
	}
	for kind, want := range map[command.Kind]Fate{command.Plain: Uncertain, command.Internal: Drop, command.VerifyRole: Drop, command.LocalReply: Keep, command.AbortMarker: Keep} {
		if got := (&Entry{Kind: kind}).Fate(nil, Evidence{Refused: true}); got != want {
			t.Errorf("kind %d without bytes: Fate = %d, want %d", kind, got, want)
		}
	}
}

func TestRecover(t *testing.T) {
	for sent, want := range map[string]string{
		"GET a, SET b 1, GET c":                "GET a, uncertain, GET c",
		"MULTI, GET a, EXEC":                   "MULTI, GET a, EXEC",
		"MULTI, SET a 1":                       "MULTI, SET a 1",
		"WATCH a, MULTI, SET a 1, EXEC, GET a": "uncertain, uncertain, uncertain, uncertain, GET a",
		"SET a 1, WAIT 1 0":                    "uncertain, zero",
		"BLPOP a 5":                            "BLPOP a 3.000",
	} {
		next := &Queue{}
		sentQueue(strings.Split(sent, ", ")...).Recover(next, Loss{Evidence: Evidence{Table: testTable, ReissueBlocking: true}, Waited: 2 * time.Second})
		if got := describe(next); got != want {
			t.Errorf("%s: recovered as %q, want %q", sent, got, want)
		}
	}
}

func TestRecoverGivesUpOnOneCommand(t *testing.T) {
	next := &Queue{}
	result := sentQueue("GET a", "GET b").Recover(next, Loss{Evidence: Evidence{Table: testTable, Exhausted: true}})
	if got := describe(next); got != "uncertain, GET b" || result != (Recovery{Resent: 1, GaveUp: true}) {
		t.Errorf("recovered as %q with %+v, want only the second command resent", got, result)
	}
}

func TestSkipReply(t *testing.T) {
	q := sentQueue("SET a 1", "GET a", "INCR b", "INCR c")
	q.MarkForRetry()
	for _, reply := range []string{"$-1\r\n", ":1\r\n", "-READONLY no\r\n"} {
		q.SkipReply([]byte(reply), testTable, false)
	}
	next := &Queue{}
	q.Recover(next, Loss{Evidence: Evidence{Table: testTable}})
	if got, want := describe(next), "SET a 1, GET a, uncertain, INCR c"; got != want {
		t.Errorf("recovered as %q, want %q", got, want)
	}
}

func TestCommandThatRanAfterRefusedMultiIsNotResent(t *testing.T) {
	for cmd, reply := range map[string]string{"INCR b": ":1\r\n", "EVAL script 0": "-ERR after a write\r\n"} {
		q := sentQueue("SET a 1", "MULTI", cmd)
		q.MarkForRetry()
		q.SkipReply([]byte("-NOPERM no\r\n"), testTable, false)
		q.SkipReply([]byte(reply), testTable, false)
		next := &Queue{}
		q.Recover(next, Loss{Evidence: Evidence{Table: testTable}})
		if got, want := describe(next), "SET a 1, MULTI, uncertain"; got != want {
			t.Errorf("%s: recovered as %q, want %q", cmd, got, want)
		}
	}
}

func TestCanReroute(t *testing.T) {
	for sent, want := range map[string]bool{"GET a, SELECT 1": true, "GET a, SET a 1": false} {
		if got := sentQueue(strings.Split(sent, ", ")...).CanReroute(testTable); got != want {
			t.Errorf("%s: CanReroute = %v, want %v", sent, got, want)
		}
	}
}

// The number of outstanding SUBSCRIBE confirmations is encoded with the command that they belong
// to.
func TestExportKeepsPendingConfirmations(t *testing.T) {
	q := sentQueue("SUBSCRIBE a b c", "UNSUBSCRIBE")
	q.Confirm(func([]byte) int { return 3 })
	if got, err := q.Export().Import(); err != nil || got.confirmationsLeft != 2 || got.entries[0].arg != 0 {
		t.Errorf("Import() = %+v, %v; want 2 confirmations left and arg 0", got, err)
	}
}

func TestFormatHasExplicitConstants(t *testing.T) {
	upgrade.CheckConstValues(t, ReplyNone, Large, txUnchanged)
	if txUnchanged != 0 || txOpen != 1 || txClosed != 2 {
		t.Error("the numbers of the handover format have changed")
	}
}

func TestTransactionStates(t *testing.T) {
	const o, q, x = TxOutside, TxQueued, TxExecuting
	for _, tc := range []struct {
		kinds string // one letter per command; upper case means sent
		open  bool
		want  []TxStatus
	}{
		{"PpM", false, []TxStatus{o, o, q}},
		{"MPp", false, []TxStatus{q, q, q}},
		{"MPE", false, []TxStatus{x, x, x}},
		{"MPe", false, []TxStatus{q, q, q}},
		{"PMPEP", false, []TxStatus{o, x, x, x, o}},
		{"PE", true, []TxStatus{x, x}},
		{"PE", false, []TxStatus{o, o}},
		{"Pe", true, []TxStatus{q, q}},
		{"MPDP", false, []TxStatus{q, q, q, o}},
		{"PDMPEMPe", true, []TxStatus{q, q, x, x, x, q, q, q}},
		{"MMPE", false, []TxStatus{x, x, x, x}},
		{"RP", true, []TxStatus{q, o}},
		{"MPEMPE", false, []TxStatus{x, x, x, x, x, x}},
	} {
		p := &Queue{}
		letters := map[rune]command.Kind{'p': command.Plain, 'm': command.Multi, 'e': command.Exec, 'd': command.Discard, 'r': command.Reset}
		for _, c := range tc.kinds {
			p.Push(Entry{Kind: letters[c|0x20]}, []byte("x"))
			if c < 'a' {
				p.MarkSent(1)
			}
		}
		if got := p.txStatuses(tc.open); !slices.Equal(got, tc.want) {
			t.Errorf("%s, open %v: txStatuses = %v, want %v", tc.kinds, tc.open, got, tc.want)
		}
	}
}
