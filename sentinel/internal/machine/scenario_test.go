package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
	"holdfast/internal/testkit/transcript"
	"holdfast/sentinel/internal/resolve"
)

// TestScenarios runs testdata/*.txt. Each file scripts what Sentinels and nodes report to one state
// machine, and when. The state machine's output is indented below the line that caused it. Run with
// -update to regenerate the output, and review the diff.
//
// Times are milliseconds from the start. Each Sentinel is polled once a second and on request, and
// each node is probed on request. A reply takes one millisecond. A to F are nodes.
//
//	set release promoted|confirmed | set fence_timeout 5s | set require_quorum
//	set demote_old_master | set lineage require | set alerts (also print alerts)
//	set nodes                   see scenario_nodes_test.go
//	host db1 A                  a host name and the node it resolves to
//	T watch s1 s2 discovered s3 the configured Sentinels, then the discovered ones
//	T s1 s2 reports A epoch 1   what these Sentinels report from now on; options:
//	      down, tilt, quorum 2, failover-state S, replicas B C (replicas of A),
//	      still-master D (a replica that reports role:master), selected B (to be
//	      promoted), peer s2 (a known Sentinel; the default is all), no-peers (knows
//	      no peer and is known to none), id s1 (uses the id of another Sentinel),
//	      switched 500 (when it switched to A)
//	T s1 unknown-master         does not monitor the master
//	T s1 unreachable            every poll fails
//	T A replies master|replica|loading|noauth|no-role [runid r1] [keys 5] [offset 7]
//	      [replicas 2 [lagging 1]] [replid y [replid2 x until 90]] [acked 90]
//	      [info refused] [uptime 3] [failover waiting-for-sync]
//	T A refuses-connections | T A hangs
//	T s1 event +selected-slave B
//	T doubt                     the data path reports evidence against the View
//	T manual-fence until U | T manual-fence off
//	T manual-fence alert until U   raise the alert that precedes a manual fence
//	T wait                      let time pass
//	T stall until U             this process stalls
//	T history                   print the failovers so far
func TestScenarios(t *testing.T) {
	suite.NoRace(t)
	transcript.Run(t, func(t *testing.T, script string) string { return newScenario(t).play(script) })
}

const latency = time.Millisecond

// scenario simulates the Sentinels and nodes around one state machine.
type scenario struct {
	t              *testing.T
	opts           Options
	m              *Machine // created at the first line that has a time
	last           Output   // with the polls and logs of all steps since applyOutputs
	start          time.Time
	now            time.Time
	out            strings.Builder
	sentinels      []*fakeSentinel
	nodes          map[string]Probe // scripted reply, by address; StatusUnprobed if there is none yet
	hosts          map[string]netip.Addr
	resolver       *resolve.Resolver
	probing        *Probe          // the probe in flight
	demoting       *DemotionResult // the demotion in progress
	demotionDoneAt time.Time
	lastProbed     string // address of the last probe
	seq            uint64 // Seq of the last printed View
	logged         map[string]bool
	scripted       map[string]scriptedNode // by address; nil without "set nodes"
	lastNodes      string                  // last printed table
	printAlerts    bool
	alert          bool // last printed alert state
	shortAlert     bool // last printed short alert state
}

// fakeSentinel is a simulated Sentinel.
type fakeSentinel struct {
	Member
	report     Report // its reply to polls; zero until scripted
	down       bool
	nextPollAt time.Time
}

func newScenario(t *testing.T) *scenario {
	s := &scenario{
		t: t, start: time.Unix(1e9, 0), now: time.Unix(1e9, 0),
		opts: Options{
			Release: config.Confirmed, FenceTimeout: 5 * time.Second,
			PollInterval: time.Second, Timeout: time.Second,
		},
		nodes: make(map[string]Probe), hosts: make(map[string]netip.Addr), logged: make(map[string]bool),
	}
	s.resolver = resolve.New(nil, func(_ context.Context, host string) ([]netip.Addr, error) {
		return []netip.Addr{s.hosts[host]}, nil
	})
	return s
}

// nodeAddr returns the address for a node letter or a host name.
func (s *scenario) nodeAddr(word string) string {
	if len(word) == 1 {
		return fmt.Sprintf("10.0.0.%d:6379", word[0]-'A'+1)
	}
	return s.resolver.Cached(word, "6379")
}

// abbreviate replaces node addresses in text with their letters.
func (s *scenario) abbreviate(text string) string {
	for c := 'A'; c <= 'F'; c++ {
		text = strings.ReplaceAll(text, s.nodeAddr(string(c)), string(c))
	}
	return text
}

func (s *scenario) play(text string) string {
	comment := "" // printed just before the next command, after the output up to its time
	for _, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		if strings.HasPrefix(line, "    ") {
			continue // expected output from the previous run
		}
		if line == "" || strings.HasPrefix(line, "#") {
			comment += line + "\n"
			continue
		}
		words := strings.Fields(line)
		ms, err := strconv.Atoi(words[0])
		if err == nil {
			if s.m == nil {
				s.m = New("mymaster", s.opts, s.now)
				s.seq = s.m.view.Seq
			}
			s.advanceTo(s.start.Add(time.Duration(ms) * time.Millisecond))
			words = words[1:]
		}
		fmt.Fprintf(&s.out, "%s%s\n", comment, line)
		comment = ""
		s.runCommand(words)
		if s.m != nil {
			s.applyOutputs()
		}
	}
	return s.out.String() + comment
}

func (s *scenario) runCommand(words []string) {
	switch {
	case words[0] == "set":
		s.setOption(words[1:])
	case words[0] == "host":
		s.hosts[words[1]] = netip.MustParseAddrPort(s.nodeAddr(words[2])).Addr()
		if _, err := s.resolver.Master(context.Background(), words[1], "6379"); err != nil {
			s.t.Fatal(err)
		}
	case words[0] == "watch":
		var members []Member
		configured := true
		for _, id := range words[1:] {
			if id == "discovered" {
				configured = false
				continue
			}
			if s.sentinel(id) == nil {
				s.sentinels = append(s.sentinels, &fakeSentinel{Member: Member{Addr: id}})
			}
			members = append(members, Member{Addr: id, Configured: configured})
		}
		s.step(Members(members))
	case words[0] == "doubt":
		s.step(Suspicion{s.m.view.Seq})
	case words[0] == "manual-fence":
		fence := ManualFence{}
		if words[1] != "off" {
			ms, _ := strconv.Atoi(words[len(words)-1])
			fence = ManualFence{Addr: s.m.addr, Deadline: s.start.Add(time.Duration(ms) * time.Millisecond), AlertOnly: words[1] == "alert"}
		}
		s.step(fence)
	case words[0] == "history":
		s.printHistory()
	case words[0] == "wait":
	case words[0] == "stall": // stall until U
		ms, _ := strconv.Atoi(words[2])
		s.now, s.probing = s.start.Add(time.Duration(ms)*time.Millisecond), nil
		for _, fake := range s.sentinels {
			fake.nextPollAt = s.now.Add(2 * latency)
		}
		s.step(Tick{})
	case words[0][0] == 's':
		s.runSentinelCommand(words)
	default:
		s.nodes[s.nodeAddr(words[0])] = s.parseProbeResult(words[1:])
		if s.scripted != nil {
			s.scriptNode(s.nodeAddr(words[0]), words[1:])
		}
	}
}

func (s *scenario) setOption(words []string) {
	switch words[0] {
	case "release":
		s.opts.Release = config.Release(words[1])
	case "fence_timeout":
		s.opts.FenceTimeout, _ = time.ParseDuration(words[1])
	case "lineage":
		s.opts.Lineage = config.Lineage(words[1])
	case "demote_old_master":
		s.opts.DemoteOldMaster = true
	case "require_quorum":
		s.opts.RequireQuorum = true
	case "nodes":
		s.scripted = make(map[string]scriptedNode)
	case "alerts":
		s.printAlerts = true
	default:
		s.t.Fatalf("unknown option %q", words)
	}
}

func (s *scenario) sentinel(id string) *fakeSentinel {
	for _, fake := range s.sentinels {
		if fake.Addr == id {
			return fake
		}
	}
	return nil
}

// runSentinelCommand changes what Sentinels report, or makes them publish an event.
func (s *scenario) runSentinelCommand(words []string) {
	verb := slices.IndexFunc(words, func(w string) bool { return s.sentinel(w) == nil })
	if verb < 0 {
		s.t.Fatalf("missing Sentinel command in %q", words)
	}
	for _, id := range words[:verb] {
		fake := s.sentinel(id)
		switch words[verb] {
		case "unreachable":
			fake.down = true
		case "unknown-master":
			fake.down, fake.report = false, Report{UnknownMaster: true}
		case "event":
			s.step(s.buildEvent(id, words[verb+1:]))
			continue
		case "reports":
			fake.down, fake.report = false, s.parseReport(words[verb+1:])
		default:
			s.t.Fatalf("unknown Sentinel command %q", words[verb])
		}
		if fake.nextPollAt.IsZero() {
			fake.nextPollAt = s.now
		}
	}
}

// advanceTo advances the clock to end and runs everything that is due on the way.
func (s *scenario) advanceTo(end time.Time) {
	for {
		due := end
		consider := func(t time.Time) {
			if !t.IsZero() && t.Before(due) {
				due = t
			}
		}
		consider(s.last.WakeAt)
		for _, fake := range s.sentinels {
			consider(fake.nextPollAt)
		}
		if s.demoting != nil {
			consider(s.demotionDoneAt)
		}
		if s.probing != nil {
			consider(s.probing.FinishedAt)
		}
		if due.After(s.now) {
			s.now = due
		}
		s.runDueEvents()
		s.applyOutputs()
		if !due.Before(end) {
			return
		}
	}
}

// runDueEvents delivers the tick, polls, demotion result and probe result that are due now.
func (s *scenario) runDueEvents() {
	s.step(Tick{})
	for _, fake := range s.sentinels {
		if fake.nextPollAt.IsZero() || fake.nextPollAt.After(s.now) {
			continue
		}
		fake.nextPollAt = s.now.Add(s.opts.PollInterval)
		if fake.down {
			s.step(MissedPoll{fake.Addr, s.now.Add(-latency)})
			s.applyOutputs()
			continue
		}
		r := fake.report
		if r.Peers == nil {
			r.Peers = s.defaultPeers(fake)
		}
		r.Via, r.ID, r.RunID, r.StartedAt, r.ReceivedAt = fake.Addr, cmp.Or(r.ID, fake.Addr), "run of "+fake.Addr, s.now.Add(-latency), s.now
		s.step(r)
		s.applyOutputs()
	}
	if s.demoting != nil && !s.demotionDoneAt.After(s.now) {
		out := *s.demoting
		s.demoting = nil
		s.step(out)
	}
	if s.probing != nil && !s.probing.FinishedAt.After(s.now) {
		p := *s.probing
		s.probing = nil
		s.step(p)
	}
}

// defaultPeers returns the peers of a Sentinel that has none scripted: all other active Sentinels
// except those marked "no-peers".
func (s *scenario) defaultPeers(self *fakeSentinel) (peers []Member) {
	for _, fake := range s.sentinels {
		if fake != self && !fake.nextPollAt.IsZero() && (fake.report.Peers == nil || len(fake.report.Peers) > 0) {
			peers = append(peers, Member{Addr: fake.Addr, ID: fake.Addr})
		}
	}
	return peers
}

// applyOutputs starts the work that the state machine requests, and prints its output.
func (s *scenario) applyOutputs() {
	if s.scripted != nil {
		s.probeNodes()
		defer s.printNodes()
	}
	if s.last.Poll {
		for _, fake := range s.sentinels {
			if !fake.nextPollAt.IsZero() && fake.nextPollAt.After(s.now.Add(2*latency)) {
				fake.nextPollAt = s.now.Add(2 * latency)
			}
		}
	}
	addr, at := s.job(ProbeMaster).Addr, s.job(ProbeMaster).DueAt
	if s.probing != nil && s.probing.Addr != addr {
		s.probing = nil // cancelled
	}
	if addr != "" && s.probing == nil && !at.After(s.now) {
		s.startProbe(addr)
	}
	if j := s.job(DemoteOld); j.Addr != "" && s.demoting == nil && !j.DueAt.After(s.now) {
		s.startDemotion(j.Demotion)
	}
	if on := s.last.Alert; s.printAlerts && on != s.alert {
		s.alert = on
		s.printf("alert %v", on)
	}
	if short := s.last.ShortAlert; s.printAlerts && short != s.shortAlert {
		s.shortAlert = short
		s.printf("short alert %v", short)
	}
	if v := s.last.View; v.Seq != s.seq {
		s.seq = v.Seq
		s.printf("%s %s epoch %d: %s", v.State, v.Master, v.Epoch, v.Reason)
	}
	for _, n := range s.last.Logs {
		if !s.logged[n.String()] {
			s.logged[n.String()] = true
			s.printf("(%s)", n)
		}
	}
	s.last.Poll, s.last.Logs = false, nil
}

// startDemotion simulates the demotion of an old master.
func (s *scenario) startDemotion(d Demotion) {
	out := DemotionResult{Demotion: d}
	switch p := s.nodes[d.OldMaster]; p.Status {
	case StatusMaster:
		if out.SkipReason = d.UnsafeReason(p, s.nodes[d.NewMaster]); out.SkipReason != "" {
			break
		}
		out.Demoted = true
		p.Status, p.Reason = StatusReplica, "reports replica"
		s.nodes[d.OldMaster] = p
	case StatusReplica:
	default:
		out.Err = errors.New(p.Reason)
	}
	s.demoting, s.demotionDoneAt = &out, s.now.Add(latency)
	s.printf("demote %s to a replica of %s", d.OldMaster, d.AnnouncedMaster)
}

func (s *scenario) startProbe(addr string) {
	p := s.nodes[addr]
	if p.Status == StatusUnprobed {
		p.Status, p.Reason = StatusConnFailed, "connection refused"
	}
	p.Addr, p.StartedAt, p.FinishedAt = addr, s.now, s.now.Add(latency)
	p.Reason = addr + " " + p.Reason
	if p.Status == StatusTimeout {
		p.FinishedAt = s.now.Add(s.opts.Timeout)
	}
	s.addLinks(&p)
	s.probing = &p
	if s.lastProbed != addr {
		s.lastProbed = addr
		s.printf("probe %s", addr)
	}
}

func (s *scenario) printf(format string, args ...any) {
	fmt.Fprintf(&s.out, "    %d %s\n", s.now.Sub(s.start).Milliseconds(), s.abbreviate(fmt.Sprintf(format, args...)))
}

func (s *scenario) printHistory() {
	for _, f := range s.m.history {
		since := func(t time.Time) string {
			if t.IsZero() {
				return "-"
			}
			return strconv.FormatInt(t.Sub(f.Began).Milliseconds(), 10)
		}
		fmt.Fprintf(&s.out, "    %s to %s epoch %d: doubted %s fenced %s selected %s promoted %s switched %s served %s\n",
			s.abbreviate(f.From), s.abbreviate(f.To), f.Epoch, since(f.Doubted), since(f.Fenced), since(f.Selected),
			since(f.Promoted), since(f.Switched), since(f.Served))
	}
}

func (s *scenario) step(in Input) {
	out := s.m.Step(s.now, in)
	out.Poll, out.Logs = out.Poll || s.last.Poll, append(s.last.Logs, out.Logs...)
	s.last = out
}

// job returns the wanted job of a kind, or the zero value.
func (s *scenario) job(kind JobKind) Job {
	for _, j := range s.last.Jobs {
		if j.Kind == kind {
			return j
		}
	}
	return Job{}
}
