package command

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/resp"
)

// noTable knows only the built-in syntax.
var noTable *Table

// streamReadTimeoutArgs maps XREAD and XREADGROUP commands to the index of their effective timeout,
// or to 0 if they never block.
var streamReadTimeoutArgs = map[string]int{
	"XREAD STREAMS s $":                                      0,
	"XREAD COUNT 1 STREAMS s $":                              0,
	"XREAD BLOCK 0 STREAMS s $":                              2,
	"xread count 1 bLoCk 0 streams s $":                      4,
	"XREAD BLOCK 5 COUNT 1 BLOCK 0 STREAMS s $":              6,
	"XREAD STREAMS block 0":                                  0,
	"XREAD COUNT 1 STREAMS block 0":                          0,
	"XREADGROUP GROUP g c BLOCK 0 STREAMS s >":               5,
	"XREADGROUP BLOCK 0 GROUP g c STREAMS s >":               2,
	"XREADGROUP NOACK BLOCK 0 GROUP g c STREAMS s >":         3,
	"XREADGROUP COUNT 1 NOACK GROUP g c BLOCK 0 STREAMS s >": 8,
	"XREADGROUP GROUP block c STREAMS s >":                   0,
	"XREADGROUP GROUP g block STREAMS s >":                   0,
	"XREADGROUP GROUP streams streams BLOCK 0 STREAMS s >":   5,
	"XREADGROUP BLOCK 0 GROUP block block STREAMS s >":       2,
	"XREADGROUP GROUP g c STREAMS block >":                   0,
}

func TestBlockOptionIsFoundAtAnyPosition(t *testing.T) {
	for words, want := range streamReadTimeoutArgs {
		pos, mayBlock := noTable.blockOption(resp.Args(nil, []byte(request(words))))
		if pos != want || mayBlock != (want > 0) {
			t.Errorf("%s: timeout index = %d, want %d; mayBlock = %v", words, pos, want, mayBlock)
		}
	}
}

// A newer server may have options that holdfast does not know. A possible BLOCK is enough to keep
// the command off shared connections, but rewriting the timeout requires knowing its exact
// position.
func TestBlockOptionHasNoPositionAfterUnknownOption(t *testing.T) {
	for words, want := range map[string]bool{
		"XREADGROUP CLAIM 5 GROUP g c STREAMS s >":             false,
		"XREADGROUP NEW streams BLOCK 0 GROUP g c STREAMS s >": true,
		"XREADGROUP NEW GROUP g c STREAMS block 0":             true,
	} {
		if pos, mayBlock := noTable.blockOption(resp.Args(nil, []byte(request(words)))); pos != 0 || mayBlock != want {
			t.Errorf("%s: timeout index = %d, mayBlock = %v", words, pos, mayBlock)
		}
	}
}

func TestBlockingTimeoutIsReducedByElapsedTime(t *testing.T) {
	for _, tc := range []struct {
		cmd, want string
	}{
		{"BLPOP a b 10", "BLPOP a b 7.500"},
		{"brpop a 2.5", "brpop a 0.002"},
		{"BRPOPLPUSH a b 10", "BRPOPLPUSH a b 7.500"},
		{"BZPOPMIN a 10", "BZPOPMIN a 7.500"},
		{"BZPOPMAX a 1", "BZPOPMAX a 0.002"}, // expired: reissued with the shortest timeout
		{"BLMOVE a b LEFT RIGHT 10", "BLMOVE a b LEFT RIGHT 7.500"},
		{"BLMPOP 10 1 a LEFT", "BLMPOP 7.500 1 a LEFT"},
		{"BZMPOP 10 1 a MIN", "BZMPOP 7.500 1 a MIN"},
		{"XREAD BLOCK 10000 STREAMS s $", "XREAD BLOCK 7500 STREAMS s $"},
		{"XREAD COUNT 1 block 1 STREAMS s $", "XREAD COUNT 1 block 1 STREAMS s $"},
		{"XREADGROUP GROUP g c BLOCK 10000 STREAMS s >", "XREADGROUP GROUP g c BLOCK 7500 STREAMS s >"},
		{"BLPOP a 0", "BLPOP a 0"}, // no timeout
		{"XREAD BLOCK 0 STREAMS s $", "XREAD BLOCK 0 STREAMS s $"},
		{"XREADGROUP GROUP block 5 BLOCK 10000 STREAMS s >", "XREADGROUP GROUP block 5 BLOCK 7500 STREAMS s >"},
		{"XREAD BLOCK 10000 STREAMS block 5", "XREAD BLOCK 7500 STREAMS block 5"},
		{"BLPOP a nonsense", ""},
		{"BLPOP a -1", ""},
		{"BLPOP", ""},
		{"XREAD BLOCK", ""},
		{"XREAD STREAMS s $", ""},
		{"XREADGROUP GROUP g c STREAMS block 0", ""}, // a non-blocking write
		{"XREADGROUP GROUP g block STREAMS s 0", ""},
		{"WAIT 1 0", ""},
		{"NOSUCHBLOCKING a 1", ""},
	} {
		var got []string
		for _, arg := range resp.Args(nil, noTable.withRemainingTimeout([]byte(request(tc.cmd)), 2500*time.Millisecond)) {
			got = append(got, string(arg))
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s after 2.5s = %q, want %q", tc.cmd, got, tc.want)
		}
	}
}

// An unrecognized blocking command would fail with UNCERTAIN instead of being reissued.
func TestEveryBlockingCommandOfTheServerIsKnown(t *testing.T) {
	forEachServer(t, func(t *testing.T, _ *Table, flagsByName map[string][]string) {
		for name, flags := range flagsByName {
			if !slices.Contains(flags, "blocking") || KindOf([]byte(name)) == Wait {
				continue
			}
			words := strings.Fields(map[string]string{
				"blmpop": "blmpop 10 1 a left", "bzmpop": "bzmpop 10 1 a min", "blmove": "blmove a b left left 10", "brpoplpush": "brpoplpush a b 10",
				"xread": "xread block 10 streams s $", "xreadgroup": "xreadgroup group g c block 10 streams s >",
			}[name])
			if len(words) == 0 {
				words = []string{name, "a", "10"}
			}
			if noTable.withRemainingTimeout(Encode(words...), time.Millisecond) == nil {
				t.Errorf("cannot find the timeout of %s", name)
			}
		}
	})
}

// A timeout of 0 blocks forever, so an expired timeout must not be reduced to 0.
func TestRemainingTimeoutIsNeverZero(t *testing.T) {
	for _, timeout := range []string{"0.0001", "0.001", "1", "2.5", "2.5001"} {
		args := resp.Args(nil, noTable.withRemainingTimeout([]byte(request("BLPOP a "+timeout)), 2500*time.Millisecond))
		if remaining, err := strconv.ParseFloat(string(args[2]), 64); err != nil || remaining <= 0 {
			t.Errorf("BLPOP a %s: remaining timeout = %q, want a positive number", timeout, args[2])
		}
	}
	for _, timeout := range []string{"0", "0.0", "0x0"} {
		if cmd := request("BLPOP a " + timeout); string(noTable.withRemainingTimeout([]byte(cmd), time.Hour)) != cmd {
			t.Errorf("BLPOP a %s was rewritten, want it unchanged", timeout)
		}
	}
	args := resp.Args(nil, noTable.withRemainingTimeout([]byte(request("XREAD BLOCK 1 STREAMS s $")), time.Hour))
	if string(args[2]) != "1" {
		t.Errorf("XREAD BLOCK 1: remaining timeout = %q, want 1", args[2])
	}
}
