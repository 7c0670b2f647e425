package keysample

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/suite"
	"holdfast/resp"
)

// smallTable is a reply to COMMAND in the format of Redis 5.
const smallTable = "*3\r\n*6\r\n+get\r\n:2\r\n*0\r\n:1\r\n:1\r\n:1\r\n*6\r\n+mset\r\n:-3\r\n*0\r\n:1\r\n:-1\r\n:2\r\n*6\r\n+del\r\n:-2\r\n*0\r\n:1\r\n:-1\r\n:1\r\n"

func newSampler(seed uint64) *Sampler {
	return NewSurvey([]Master{{"m", []byte(smallTable)}}, 1, seed).Samplers[0]
}

func request(args ...string) []byte { return []byte(respclient.Request(args...)) }

func (s *Sampler) offer(cmd []byte, replySize int) {
	if p := s.Draw(len(cmd) + replySize); p > 0 {
		s.Command(Scope{}, p, cmd, &Reply{Size: replySize})
	}
}

func TestEstimatesAreUnbiasedForRepeatingPipelines(t *testing.T) {
	const runs, rounds = 80, 5000
	var pipeline [][]byte
	del := []string{"DEL"}
	for i := range 15 {
		pipeline, del = append(pipeline, request("GET", fmt.Sprint("get", i))), append(del, fmt.Sprint("del", i%3))
	}
	pipeline = append(pipeline, request(del...))
	sums, withinMargin, estimates := map[string]float64{}, 0, 0
	for seed := range uint64(runs) {
		s := newSampler(seed)
		for range rounds {
			for i, cmd := range pipeline {
				s.offer(cmd, 10*i)
			}
		}
		for _, k := range s.survey.Report(rounds * time.Second).Largest {
			if strings.HasPrefix(k.Key, "del") {
				sums[k.Key] += k.Commands / 5
				continue
			}
			sums[k.Key] += k.Commands
			if estimates++; math.Abs(k.Commands-1) <= k.Margin {
				withinMargin++
			}
		}
	}
	for key, sum := range sums {
		if math.Abs(sum/runs-1) > 0.04 {
			t.Errorf("the mean estimate for %s is %.3f times the truth", key, sum/runs)
		}
	}
	if share := float64(withinMargin) / float64(estimates); len(sums) != 18 || share < 0.9 || share > 0.995 {
		t.Errorf("%d keys, want 18; %.3f of the estimates are within their margin, want about 0.95", len(sums), share)
	}
}

func TestRareLargeReplyAndHotKeyAreFoundWithFewSamples(t *testing.T) {
	suite.NoRace(t)
	var cmds [][]byte
	for i := range 100_000 {
		cmds = append(cmds, request("GET", fmt.Sprint("key:", i)))
	}
	s, large, hot := newSampler(1), request("GET", "large"), request("GET", "hot")
	for range 20 { // two seconds with a million commands each
		for i, cmd := range cmds {
			if s.offer(cmd, 100); i%100 == 0 {
				s.offer(hot, 100)
			}
		}
		s.offer(large, 200_000)
	}
	r := s.survey.Report(2 * time.Second)
	if k := r.Largest[0]; k.Key != "large" || k.Size != 200_000 || math.Abs(k.Commands-10) > min(k.Margin, 5) || k.Command != "GET" {
		t.Errorf("largest key = %+v", k)
	}
	if k := r.Hottest[0]; k.Key != "hot" || math.Abs(k.Commands-10_000) > min(k.Margin, 5000) {
		t.Errorf("hottest key = %+v", k)
	}
	if slices.ContainsFunc(r.Hottest, func(k Key) bool { return strings.HasPrefix(k.Key, "key:") }) || r.Threshold == 0 {
		t.Errorf("keys that were sampled by chance are among the hottest: %+v", r)
	}
	if len(s.samples) > 14*samplesPerStep {
		t.Errorf("%d samples", len(s.samples))
	}
}

func TestManyLongKeysTakeLittleMemory(t *testing.T) {
	s, prefix, del := newSampler(1), strings.Repeat("k", 2*maxShownKey), []string{"DEL"}
	for i := range 1000 {
		del = append(del, fmt.Sprintf("%s%03d", prefix, i))
	}
	cmd := request(del...)
	for range 1000 {
		s.offer(cmd, 4)
	}
	if size := len(s.keys); size > 14*samplesPerStep*maxShownKey {
		t.Errorf("%d bytes of keys are kept", size)
	}
	if k := s.survey.Report(time.Second).Largest[0]; k.Length != len(prefix)+3 || k.Key != `"`+prefix[:maxShownKey]+`"...` || k.Commands > 50_000 {
		t.Errorf("largest key = %+v, want a shortened one that is counted apart from the others", k)
	}
}

func TestStreamedRequestMayBeSplitAnywhere(t *testing.T) {
	long := strings.Repeat("k", 2*maxHashedKey)
	cmd := request("MSET", "a", "$1\r\nb\r\n", "", strings.Repeat("v", 500), long, "secret")
	for _, partSize := range []int{1, 2, 3, 7, 100, len(cmd)} {
		s := newSampler(1)
		s.offer(request("GET", long), 0)
		s.BeginRequest(1, Scope{}, cmd[:25])
		for part := range slices.Chunk(cmd[25:], partSize) {
			s.ExtendRequest(1, part, false)
		}
		s.ExtendRequest(1, nil, true)
		var got []string
		for _, k := range s.survey.Report(time.Second).Largest {
			got = append(got, fmt.Sprintf("%d bytes: %v x %d", k.Length, k.Commands, k.Size/100))
		}
		if want := []string{"2048 bytes: 2 x 20", "0 bytes: 1 x 5", "1 bytes: 1 x 0"}; !slices.Equal(got, want) || len(s.uploads) > 0 {
			t.Errorf("parts of %d bytes: %q, want %q", partSize, got, want)
		}
	}
}

func TestQuotedKeyIsTextAndLosesNoByte(t *testing.T) {
	for key, want := range map[string]string{
		"user:1": "user:1", "ключ": "ключ", "": `""`, "a b": `"a b"`, `a\x00"`: `"a\\x00\""`, "it's": `"it's"`,
		"\x1b[2J\r\n": `"\x1b[2J\x0d\x0a"`, "\xff\x00": `"\xff\x00"`, "\u009b\u202e": `"\xc2\x9b\xe2\x80\xae"`,
	} {
		got := quote([]byte(key), len(key))
		if args := resp.Args(nil, []byte("GET "+got+"\r\n")); got != want || len(args) != 2 || string(args[1]) != key {
			t.Errorf("quote(%q) = %s, want %s; Redis reads it as %q", key, got, want, args)
		}
	}
}

// BenchmarkSurvey measures all the work of one request at a million commands per second.
func BenchmarkSurvey(b *testing.B) {
	masters := []Master{{"m", commandsOf(b, "", "2")}}
	var cmds [][]byte
	for i := range 100_000 {
		cmds = append(cmds, request("GET", fmt.Sprint("key:", i)))
	}
	for b.Loop() {
		s := NewSurvey(masters, 1, 1).Samplers[0]
		for range 20 {
			for run := range slices.Chunk(cmds, 16) {
				if !s.Skip(16, 16*(len(run[0])+100)) {
					for _, cmd := range run {
						s.offer(cmd, 100)
					}
				}
			}
		}
		s.survey.Report(2 * time.Second)
	}
}

func TestTextFitsTheTerminal(t *testing.T) {
	s := newSampler(1)
	for i := range 50 {
		s.offer(request("GET", fmt.Sprint(i, strings.Repeat("k", 100))), 10)
	}
	var text strings.Builder
	if err := s.survey.Report(time.Second).WriteText(&text, 80, 24); err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(strings.Lines(text.String()))
	if len(lines) != 23 || !strings.Contains(lines[13], "largest keys") || slices.ContainsFunc(lines, func(line string) bool { return len(line) > 80 }) {
		t.Errorf("text for 80 columns and 24 rows:\n%s", &text)
	}
}

func TestLongTransactionsLeaveSamplesForOtherKeys(t *testing.T) {
	const members = 16_000
	var queued []byte
	for i := range members {
		queued = append(queued, request("GET", fmt.Sprint("member:", i))...)
	}
	reply := []byte(fmt.Sprint("*", members, "\r\n", strings.Repeat("$-1\r\n", members)))
	s := newSampler(1)
	for range 4 {
		if p := s.Draw(len(reply)); p > 0 {
			s.Exec(Scope{}, p, queued, members, &Reply{Size: len(reply), Whole: reply})
		}
	}
	for range 20_000 {
		s.offer(request("GET", "hot"), 5)
	}
	r := s.survey.Report(time.Second)
	if len(r.Hottest) == 0 || r.Hottest[0].Key != "hot" || math.Abs(r.Hottest[0].Commands-20_000) > 4000 {
		t.Errorf("hottest keys: %+v, want hot with about 20000 commands", r.Hottest)
	}
	if oneSample := 1 / s.probability(0); r.Threshold < oneSample {
		t.Errorf("the threshold is %v, although one sample stands for %v commands", r.Threshold, oneSample)
	}
}

func TestKeysThatDifferAtTheEndDifferInANarrowTerminal(t *testing.T) {
	for _, otherDB := range []int{0, 1} {
		keys := []Key{{Key: "myapp:cache:product:details:by-id:1234", Master: "mymaster"}, {Key: "myapp:cache:product:99", Master: "mymaster", DB: otherDB}}
		var text strings.Builder
		if err := (Report{Hottest: keys, Largest: keys}).WriteText(&text, 80, 24); err != nil {
			t.Fatal(err)
		}
		want := map[int]string{0: " myapp:cache:product:99\n", 1: "t:99\n"}[otherDB]
		if got := text.String(); !strings.Contains(got, ":1234\n") || !strings.Contains(got, want) || !strings.Contains(got, "mymaster") {
			t.Errorf("text for 80 columns:\n%s", got)
		}
	}
}
