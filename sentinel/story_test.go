package sentinel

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
	"holdfast/internal/suite"
	"holdfast/internal/transcript"
)

// TestScenarios plays testdata/*.txt. A story is a machine among Sentinels and
// nodes whose words and moments are written down; what it does stands indented
// below the line that led to it. Rewrite with -update, and read the diff.
//
// Time is in milliseconds from the beginning. Every Sentinel is polled once a
// second and when the machine wants it, every node is asked for its role when the
// machine wants it; an answer takes a millisecond. A to F are nodes.
//
//	set release promoted|confirmed | set fence_timeout 5s | set require_quorum
//	set demote_old_master | set lineage require | set alerts (are told, too)
//	host db1 A                  a host name and what it resolves to
//	T watch s1 s2 found s3      the Sentinels that are configured, and those named by them
//	T s1 s2 names A epoch 1 ... and so they answer from now on; further words:
//	      down, tilt, quorum 2, stage S (failover-state), replicas B C (that follow
//	      A), still D (a replica, but says master), selected B (to be promoted),
//	      peer s2 (another Sentinel; if none is named it knows all), stranger (it
//	      knows nobody, and nobody knows it), id s1 (that it has from another)
//	T s1 unaware | T s1 gone    knows no such master | every poll fails
//	T A says master|replica|loading|locked|mute [run r1] [keys 5] [offset 7]
//	      [replicas 2 [late 1]] [data y [of x until 90]] [acked 90] [info refused]
//	T A refuses | T A hangs
//	T s1 event +selected-slave B
//	T doubt                     the data path has evidence against the View
//	T order until U | T order over   an operator's fence
//	T order alert until U            and the alert before it
//	T rest                      time passes
//	T stopped until U           this process stands still
//	T history                   tells the failovers so far
func TestScenarios(t *testing.T) {
	suite.BasicOnly(t)
	transcript.Play(t, func(t *testing.T, story string) string { return newScenario(t).play(story) })
}

const latency = time.Millisecond

// scenario is the world around one machine.
type scenario struct {
	t              *testing.T
	opts           options
	m              *stateMachine // made with the first line that has a time
	start          time.Time
	now            time.Time
	out            strings.Builder
	sentinels      []*fakeSentinel
	nodes          map[string]probeResult // by address: what they say; verdict unasked: nothing yet
	hosts          map[string]netip.Addr
	resolver       *addrResolver
	probing        *probeResult    // the probe under way
	demoting       *demotionResult // the demotion under way, and when it is done
	demotionDoneAt time.Time
	lastProbed     string // whom the last one asked
	seq            uint64 // of the View last told
	logged         map[string]bool
	printAlerts    bool // are told, too
	alert          bool // the last one
	short          bool // whether that is short
}

// fakeSentinel is a Sentinel.
type fakeSentinel struct {
	member
	report     report // what it answers, zero before it is told
	down       bool
	nextPollAt time.Time // when it is polled
}

func newScenario(t *testing.T) *scenario {
	s := &scenario{
		t: t, start: time.Unix(1e9, 0), now: time.Unix(1e9, 0),
		opts: options{
			release: config.Confirmed, fenceTimeout: 5 * time.Second,
			pollInterval: time.Second, timeout: time.Second,
		},
		nodes: make(map[string]probeResult), hosts: make(map[string]netip.Addr), logged: make(map[string]bool),
	}
	s.resolver = newAddrResolver(nil, func(_ context.Context, host string) ([]netip.Addr, error) {
		return []netip.Addr{s.hosts[host]}, nil
	})
	return s
}

// nodeAddr is the address of A, B, ... or of a host name.
func (s *scenario) nodeAddr(word string) string {
	if len(word) == 1 {
		return fmt.Sprintf("10.0.0.%d:6379", word[0]-'A'+1)
	}
	return s.resolver.resolveCached(word, "6379")
}

// abbreviate puts the letters back.
func (s *scenario) abbreviate(text string) string {
	for c := 'A'; c <= 'F'; c++ {
		text = strings.ReplaceAll(text, s.nodeAddr(string(c)), string(c))
	}
	return text
}

func (s *scenario) play(text string) string {
	comment := "" // stands before the next command, and after what happens until then
	for _, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		if strings.HasPrefix(line, "    ") {
			continue // what happened the last time
		}
		if line == "" || strings.HasPrefix(line, "#") {
			comment += line + "\n"
			continue
		}
		words := strings.Fields(line)
		ms, err := strconv.Atoi(words[0])
		if err == nil {
			if s.m == nil {
				s.m = newStateMachine("mymaster", s.opts, s.now)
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

// runCommand takes one command.
func (s *scenario) runCommand(words []string) {
	switch {
	case words[0] == "set":
		s.setOption(words[1:])
	case words[0] == "host":
		s.hosts[words[1]] = netip.MustParseAddrPort(s.nodeAddr(words[2])).Addr()
		if _, err := s.resolver.resolveMaster(context.Background(), words[1], "6379"); err != nil {
			s.t.Fatal(err)
		}
	case words[0] == "watch":
		var members []member
		configured := true
		for _, id := range words[1:] {
			if id == "found" {
				configured = false
				continue
			}
			if s.sentinel(id) == nil {
				s.sentinels = append(s.sentinels, &fakeSentinel{member: member{addr: id}})
			}
			members = append(members, member{addr: id, configured: configured})
		}
		s.m.setMembers(s.now, members)
	case words[0] == "doubt":
		s.m.handleDoubt(s.now, s.m.view.Seq)
	case words[0] == "order":
		o := manualFence{}
		if words[1] != "over" {
			ms, _ := strconv.Atoi(words[len(words)-1])
			o = manualFence{addr: s.m.addr, deadline: s.start.Add(time.Duration(ms) * time.Millisecond), alertOnly: words[1] == "alert"}
		}
		s.m.setManualFence(s.now, o)
	case words[0] == "history":
		s.printHistory()
	case words[0] == "rest":
	case words[0] == "stopped": // this process, until ...
		ms, _ := strconv.Atoi(words[2])
		s.now, s.probing = s.start.Add(time.Duration(ms)*time.Millisecond), nil
		for _, a := range s.sentinels {
			a.nextPollAt = s.now.Add(2 * latency)
		}
		s.m.tick(s.now)
	case words[0][0] == 's':
		s.runSentinelCommand(words)
	default:
		s.nodes[s.nodeAddr(words[0])] = s.parseProbeResult(words[1:])
	}
}

func (s *scenario) setOption(words []string) {
	switch words[0] {
	case "release":
		s.opts.release = config.Release(words[1])
	case "fence_timeout":
		s.opts.fenceTimeout, _ = time.ParseDuration(words[1])
	case "lineage":
		s.opts.lineage = config.Lineage(words[1])
	case "demote_old_master":
		s.opts.demoteOldMaster = true
	case "require_quorum":
		s.opts.requireQuorum = true
	case "alerts":
		s.printAlerts = true
	default:
		s.t.Fatalf("set what? %q", words)
	}
}

func (s *scenario) sentinel(id string) *fakeSentinel {
	for _, a := range s.sentinels {
		if a.addr == id {
			return a
		}
	}
	return nil
}

// runSentinelCommand changes what Sentinels say, or lets one publish an event.
func (s *scenario) runSentinelCommand(words []string) {
	verb := slices.IndexFunc(words, func(w string) bool { return s.sentinel(w) == nil })
	if verb < 0 {
		s.t.Fatalf("what of %q?", words)
	}
	for _, id := range words[:verb] {
		a := s.sentinel(id)
		switch words[verb] {
		case "gone":
			a.down = true
		case "unaware":
			a.down, a.report = false, report{unknownMaster: true}
		case "event":
			s.m.handleEvent(s.now, s.buildEvent(id, words[verb+1:]))
			continue
		case "names":
			a.down, a.report = false, s.parseReport(words[verb+1:])
		default:
			s.t.Fatalf("a Sentinel does not know how to %q", words[verb])
		}
		if a.nextPollAt.IsZero() {
			a.nextPollAt = s.now
		}
	}
}

// advanceTo lets time pass and everything happen that is due on the way.
func (s *scenario) advanceTo(end time.Time) {
	for {
		due := end
		sooner := func(t time.Time) {
			if !t.IsZero() && t.Before(due) {
				due = t
			}
		}
		sooner(s.m.nextTick())
		for _, a := range s.sentinels {
			sooner(a.nextPollAt)
		}
		if s.demoting != nil {
			sooner(s.demotionDoneAt)
		} else if d, at := s.m.nextDemotion(); d.oldMaster != "" {
			sooner(at)
		}
		if s.probing != nil {
			sooner(s.probing.finishedAt)
		} else if addr, at := s.m.nextProbe(); addr != "" {
			sooner(at)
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

// runDueEvents is everything that is due now.
func (s *scenario) runDueEvents() {
	s.m.tick(s.now)
	for _, a := range s.sentinels {
		if a.nextPollAt.IsZero() || a.nextPollAt.After(s.now) {
			continue
		}
		a.nextPollAt = s.now.Add(s.opts.pollInterval)
		if a.down {
			s.m.handleMissedPoll(s.now, a.addr, s.now.Add(-latency))
			s.applyOutputs()
			continue
		}
		r := a.report
		if r.peers == nil {
			r.peers = s.defaultPeers(a)
		}
		r.via, r.id, r.runID, r.startedAt, r.receivedAt = a.addr, cmp.Or(r.id, a.addr), "run of "+a.addr, s.now.Add(-latency), s.now
		s.m.handleReport(s.now, r)
		s.applyOutputs()
	}
	if s.demoting != nil && !s.demotionDoneAt.After(s.now) {
		out := *s.demoting
		s.demoting = nil
		s.m.handleDemotion(s.now, out)
	}
	if s.probing != nil && !s.probing.finishedAt.After(s.now) {
		p := *s.probing
		s.probing = nil
		s.m.handleProbe(s.now, p)
	}
}

// defaultPeers are the others whom a Sentinel knows if nothing else is said: all that
// have been heard of but the strangers.
func (s *scenario) defaultPeers(with *fakeSentinel) (peers []member) {
	for _, a := range s.sentinels {
		if a != with && !a.nextPollAt.IsZero() && (a.report.peers == nil || len(a.report.peers) > 0) {
			peers = append(peers, member{addr: a.addr, id: a.addr})
		}
	}
	return peers
}

// applyOutputs does what the machine wants and tells what came of it.
func (s *scenario) applyOutputs() {
	if s.m.takePollRequest() {
		for _, a := range s.sentinels {
			if !a.nextPollAt.IsZero() && a.nextPollAt.After(s.now.Add(2*latency)) {
				a.nextPollAt = s.now.Add(2 * latency)
			}
		}
	}
	addr, at := s.m.nextProbe()
	if s.probing != nil && s.probing.addr != addr {
		s.probing = nil // called off
	}
	if addr != "" && s.probing == nil && !at.After(s.now) {
		s.startProbe(addr)
	}
	if d, at := s.m.nextDemotion(); d.oldMaster != "" && s.demoting == nil && !at.After(s.now) {
		s.startDemotion(d)
	}
	if on := !s.m.alertDeadline().IsZero(); s.printAlerts && on != s.alert {
		s.alert = on
		s.printf("alert %v", on)
	}
	if short := !s.m.shortAlertDeadline().IsZero(); s.printAlerts && short != s.short {
		s.short = short
		s.printf("short %v", short)
	}
	if v := s.m.view; v.Seq != s.seq {
		s.seq = v.Seq
		s.printf("%s %s epoch %d: %s", v.State, v.Master, v.Epoch, v.Reason)
	}
	for _, n := range s.m.logQueue {
		if !s.logged[n.text] {
			s.logged[n.text] = true
			s.printf("(%s)", n.text)
		}
	}
	s.m.logQueue = nil
}

// startDemotion tells an old master what it is.
func (s *scenario) startDemotion(d demotion) {
	out := demotionResult{demotion: d}
	switch p := s.nodes[d.oldMaster]; p.status {
	case statusMaster:
		if out.skipReason = d.unsafeReason(p, s.nodes[d.newMaster]); out.skipReason != "" {
			break
		}
		out.demoted = true
		p.status, p.reason = statusReplica, "says replica"
		s.nodes[d.oldMaster] = p
	case statusReplica:
	default:
		out.err = errors.New(p.reason)
	}
	s.demoting, s.demotionDoneAt = &out, s.now.Add(latency)
	s.printf("tells %s to be a replica of %s", d.oldMaster, d.announcedMaster)
}

// startProbe starts a probe.
func (s *scenario) startProbe(addr string) {
	p := s.nodes[addr]
	if p.status == statusUnprobed {
		p.status, p.reason = statusConnFailed, "connection refused"
	}
	p.addr, p.startedAt, p.finishedAt = addr, s.now, s.now.Add(latency)
	p.reason = addr + " " + p.reason
	if p.status == statusTimeout {
		p.finishedAt = s.now.Add(s.opts.timeout)
	}
	s.probing = &p
	if s.lastProbed != addr {
		s.lastProbed = addr
		s.printf("asks %s for its role", addr)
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
