package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/transcript"
)

// TestScenarios runs testdata/*.txt. A scenario lists the inputs of one machine, with the resulting
// actions indented below each input. Use -update to rewrite the files, and review the diff.
//
// Times (T, U) are in milliseconds from the start. The machine's own address is B; A is a smaller
// address, C a greater one.
//
//	set priority 200 | set version 3 | set advert_interval 100ms | set preempt false
//	set preempt_delay 5s | set prefer_local_master 50
//	T healthy [local-master]           Able; the Redis master was reached at T
//	T degraded REASON                  Lesser
//	T holding REASON                   Helpless; clients are held
//	T refusing REASON                  Helpless; clients are refused
//	T not-accepting REASON             Closed
//	T ineligible REASON                Barred
//	T receive C 200 [interval 2s]      an advert from C with priority 200
//	T link-down REASON | T link-up     the interface is unusable; it is usable
//	T addr-added | T addr-removed      another process adds or removes 10.0.0.100
//	T stalled 2.5s                     the lease detects a stall
//	T action-failed ERROR              an action fails
//	T shutdown
//	T idle                             time passes
//	T frozen until U [receive C 200]   the process is frozen; its first input afterwards
//	                                   is a tick, or the one given
//
// In the output, "send 100" is an advert with priority 100, and "backup (REASON)" a new state.
func TestScenarios(t *testing.T) {
	transcript.Run(t, func(t *testing.T, script string) string { return newScenario(t).run(script) })
}

// scenario drives one machine and records its actions.
type scenario struct {
	t     *testing.T
	vip   config.VIP
	m     *machine // created at the first line that has a time
	start time.Time
	now   time.Time
	out   strings.Builder
}

func newScenario(t *testing.T) *scenario {
	v := config.DefaultVIP()
	v.Name, v.Interface, v.RouterID = "redis", "eth0", 51
	v.Addresses = []netip.Addr{netip.MustParseAddr("10.0.0.100")}
	return &scenario{t: t, vip: v, start: time.Unix(1e9, 0), now: time.Unix(1e9, 0)}
}

func (s *scenario) run(text string) string {
	comment := "" // printed before the next input, after any earlier actions
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if strings.HasPrefix(line, "    ") {
			continue // actions of the previous run
		}
		if line == "" || strings.HasPrefix(line, "#") {
			comment += line + "\n"
			continue
		}
		words := strings.Fields(line)
		if words[0] != "set" {
			ms, err := strconv.Atoi(words[0])
			if err != nil || len(words) < 2 {
				s.t.Fatalf("%q: %v", line, err)
			}
			if s.m == nil {
				s.m = newMachine(s.vip, letterAddr("B"), s.now)
			}
			s.advanceTo(s.start.Add(time.Duration(ms) * time.Millisecond))
		}
		fmt.Fprintf(&s.out, "%s%s\n", comment, line)
		comment = ""
		s.execLine(words)
	}
	return s.out.String() + comment
}

// letterAddr returns the address for a letter: A, B, C and so on.
func letterAddr(letter string) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 0, 0, letter[0] - 'A' + 1})
}

// abbreviateAddrs replaces addresses with their letters.
func abbreviateAddrs(text string) string {
	for c := 'A'; c <= 'E'; c++ {
		text = strings.NewReplacer(letterAddr(string(c)).String()+" ", string(c)+" ", letterAddr(string(c)).String()+",", string(c)+",").Replace(text)
	}
	return text
}

// advanceTo advances the time to end.
func (s *scenario) advanceTo(end time.Time) {
	for {
		deadline := s.m.nextDeadline()
		if deadline.IsZero() || deadline.After(end) {
			break
		}
		if deadline.After(s.now) {
			s.now = deadline
		}
		s.record(s.m.tick(s.now))
		if next := s.m.nextDeadline(); !next.IsZero() && !next.After(s.now) {
			s.t.Fatalf("at %v: the next deadline has already passed after a tick", s.now.Sub(s.start))
		}
	}
	s.now = end
}

// execLine executes one line of a scenario.
func (s *scenario) execLine(words []string) {
	if words[0] == "set" {
		s.set(words[1], words[2])
		return
	}
	rest := strings.Join(words[2:], " ")
	switch words[1] {
	case "healthy":
		s.record(s.m.onFitness(s.now, Fitness{Standing: Able, Proved: s.now, LocalMaster: slices.Contains(words, "local-master")}))
	case "ineligible", "not-accepting", "refusing", "holding", "degraded":
		standing := map[string]Standing{"ineligible": Barred, "not-accepting": Closed, "refusing": Helpless, "holding": Helpless, "degraded": Lesser}
		s.record(s.m.onFitness(s.now, Fitness{Standing: standing[words[1]], Waits: words[1] == "holding", Why: rest}))
	case "receive":
		a := advert{version: s.vip.Version, interval: s.m.advertInterval(), addresses: s.vip.Addresses}
		a.priority = s.parseInt(words[3])
		if len(words) > 5 {
			a.interval = s.parseDuration(words[5])
		}
		s.record(s.m.onAdvert(s.now, letterAddr(words[2]), a))
	case "link-up", "link-down":
		s.record(s.m.onLinkState(s.now, rest))
	case "addr-added":
		s.record(s.m.onAddrAdded(s.now, s.vip.Addresses[0]))
	case "addr-removed":
		s.record(s.m.onAddrRemoved(s.now, s.vip.Addresses[0]))
	case "stalled":
		s.record(s.m.onStall(s.now, s.parseDuration(words[2])))
	case "action-failed":
		s.record(s.m.onActionFailed(s.now, errors.New(rest)))
	case "shutdown":
		s.record(s.m.shutdown(s.now))
	case "frozen":
		s.now = s.start.Add(time.Duration(s.parseInt(words[3])) * time.Millisecond)
		if len(words) > 4 {
			s.execLine(words[3:])
		} else {
			s.record(s.m.tick(s.now))
		}
	case "idle":
	default:
		s.t.Fatalf("unknown input %q", words)
	}
}

func (s *scenario) set(key, value string) {
	switch key {
	case "priority":
		s.vip.Priority = s.parseInt(value)
	case "version":
		s.vip.Version = s.parseInt(value)
	case "advert_interval":
		s.vip.AdvertInterval = config.Duration(s.parseDuration(value))
	case "preempt":
		s.vip.Preempt = value == "true"
	case "preempt_delay":
		s.vip.PreemptDelay = config.Duration(s.parseDuration(value))
	case "prefer_local_master":
		s.vip.PreferLocalMaster = s.parseInt(value)
	default:
		s.t.Fatalf("unknown setting %q", key)
	}
}

func (s *scenario) parseInt(word string) int {
	n, err := strconv.Atoi(word)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

func (s *scenario) parseDuration(word string) time.Duration {
	d, err := time.ParseDuration(word)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

// record prints the actions, and checks that a master advertises only with a fresh lease.
func (s *scenario) record(actions []action) {
	if len(actions) == 0 {
		return
	}
	words := make([]string, len(actions))
	leaseFresh := false
	for i, a := range actions {
		words[i] = a.String()
		leaseFresh = a.kind == actionRefreshLease || a.kind == actionAddAddrs || leaseFresh && a.kind == actionSendAdvert
		if a.kind == actionSendAdvert && a.advert.priority > 0 && s.m.state == Master && !leaseFresh {
			s.t.Errorf("at %v: advert sent without a fresh lease", s.now.Sub(s.start))
		}
	}
	fmt.Fprintf(&s.out, "    %s %s\n", formatMillis(s.now.Sub(s.start)), abbreviateAddrs(strings.Join(words, ", ")))
}

// formatMillis formats d without rounding.
func formatMillis(d time.Duration) string {
	return strconv.FormatFloat(float64(d)/1e6, 'f', -1, 64)
}

func (a action) String() string {
	switch a.kind {
	case actionSendAdvert:
		return fmt.Sprintf("send %d", a.advert.priority)
	case actionEnterState:
		return fmt.Sprintf("%s (%s)", a.state, a.reason)
	case actionAlarm:
		return fmt.Sprintf("alarm (%s)", a.reason)
	}
	return [...]string{
		actionAddAddrs: "add-addrs", actionRefreshLease: "refresh-lease", actionAnnounce: "announce",
		actionCloseClients: "close-clients", actionRemoveAddrs: "remove-addrs", actionCheckFitness: "check-fitness",
	}[a.kind]
}
