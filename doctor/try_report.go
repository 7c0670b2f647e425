package doctor

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"holdfast/config"
	"holdfast/doctor/internal/tryout"
	"holdfast/legible"
	"holdfast/node"
)

// Outcome says how far an attempt got.
type Outcome string

// The outcomes of an attempt.
const (
	Succeeded Outcome = "ok"
	Partial   Outcome = "partial" // the server replied, but doctor's login does not allow the read
	Skipped   Outcome = "skipped" // doctor cannot tell what an application would get
	Failed    Outcome = "failed"
)

// Attempt describes one attempt to use a running holdfast as an application would.
type Attempt struct {
	Outcome Outcome
	Text    string // what was tried, and the result
}

// Report is the result of ExamineRunning.
type Report struct {
	Attempts []Attempt // in the order of the listeners
	Troubles []Trouble // most severe first
}

// String formats the report for a terminal: a line for each attempt, then the troubles.
func (r Report) String() string {
	var out strings.Builder
	for _, a := range r.Attempts {
		fmt.Fprintf(&out, "%-8s  %s\n", a.Outcome, a.Text)
	}
	return out.String() + Format(r.Troubles)
}

// outcome classifies and describes res.
func (tr *trial) outcome(res *result) (Outcome, string) {
	r, err := res.route, res.err
	var skip skipError
	switch {
	case errors.As(err, &skip):
		return Skipped, skip.Error()
	case r.target == nil || errors.As(err, new(connectError)):
	case err == nil && r.role == config.RoleSentinel:
		return Succeeded, fmt.Sprintf("names %s as master %s", res.named, r.master)
	case err == nil && r.role == config.RoleReplica:
		return Succeeded, "read a key from a replica of " + r.master
	case err == nil:
		return Succeeded, "read a key from " + r.master
	case tryout.HasCode(err, "NOPERM"):
		return Partial, "logged in, but this user may not read doctor's key: " + err.Error()
	case tryout.HasCode(err, "NOAUTH") && (!r.hasSettings() || r.usesRedisLogin()):
		return Partial, "requires a login that is not in this configuration"
	case tryout.HasCode(err, "WRONGPASS") && r.usesRedisLogin(): // applications have their own logins
		return Partial, "the redis login is refused: " + err.Error()
	case !node.IsConnClosed(err):
	case r.cfg == nil:
		return Skipped, "closed the connection; it is not in this configuration, and may have networks or proxy_protocol"
	case r.announced && len(r.cfg.Networks) > 0:
		return Skipped, "closed the connection; the address that holdfast sees for this machine may not be in networks"
	default:
		return Failed, "the connection was closed: " + err.Error()
	}
	return Failed, strings.ReplaceAll(fmt.Sprint(err), "\n", "; ")
}

// reportBuilder collects attempts and their troubles. It reports each cause as one trouble, even if
// it makes several attempts fail.
type reportBuilder struct {
	*trial
	troubleList
	results  map[*target]*results
	attempts []Attempt
}

func (tr *trial) report(all map[*target]*results, missing []config.Listener) Report {
	b := &reportBuilder{trial: tr, results: all}
	for _, t := range tr.targets {
		r := all[t]
		b.addOwn(t, r.own)
		if r.announced != nil {
			b.addAnnounced(t, r.announced)
		}
		if t.cfg != nil && t.cfg.Announce != "" && t.cfg.Announce != t.Announce {
			b.addAttempt(Skipped, "announce "+t.cfg.Announce, "the running holdfast does not announce it; reload to apply this configuration")
		}
		if r.master != nil {
			b.addThrough(t, "master", r.master)
		}
		if r.replica != nil {
			b.addThrough(t, "replica", r.replica)
		}
	}
	for _, l := range missing {
		b.addAttempt(Skipped, "listener "+l.Address, "the running holdfast has no listener with these settings; reload to apply this configuration")
	}
	return Report{b.attempts, b.troubles}
}

func (b *reportBuilder) addAttempt(outcome Outcome, subject, text string) {
	b.attempts = append(b.attempts, Attempt{outcome, legible.Line(subject + ": " + text)})
}

// is reports whether the attempt was made and had this outcome.
func (b *reportBuilder) is(res *result, want Outcome) bool {
	if res == nil {
		return false
	}
	outcome, _ := b.outcome(res)
	return outcome == want
}

func (t *target) String() string {
	if t.role == config.RoleSentinel {
		return "Sentinel endpoint " + t.Address
	}
	return "listener " + t.Address
}

const failedRemedy = "fix the other troubles first, and reload holdfast if its configuration has changed"

// addOwn adds the attempt at the listener's own address. res is nil if it is not bound.
func (b *reportBuilder) addOwn(t *target, res *result) {
	switch {
	case res == nil && t.Error == "":
		b.addAttempt(Skipped, t.String(), "accepts no clients while holdfast starts or stops")
		return
	case res == nil:
		b.addAttempt(Failed, t.String(), "not bound")
		addUnbound(&b.troubleList, t.master, t.Address, t.role, t.Error)
		return
	}
	outcome, text := b.outcome(res)
	b.addAttempt(outcome, t.String(), text)
	switch {
	case outcome == Failed:
		b.add("listener-failed", t.master, t.Address, "an application would get an error from %s: %s; "+failedRemedy, t, text)
	// Examine reports the login with which holdfast polls the nodes.
	case tryout.HasCode(res.err, "WRONGPASS") && res.route.usesRedisLogin() && b.cfg.LoginFor(*t.cfg) != b.cfg.Masters()[t.master]:
		b.add("login-refused", t.master, t.Address, "%s: Redis refuses its redis login (%v); correct the user or password", t, res.err)
	}
}

// addAnnounced adds the attempt at the listener's announce address.
func (b *reportBuilder) addAnnounced(t *target, res *result) {
	own := b.results[t].own
	outcome, text := b.outcome(res)
	if outcome == Partial && res.route.hasSettings() && b.is(own, Succeeded) { // the same login has worked at the listener
		outcome, text = Failed, res.err.Error()
	}
	b.addAttempt(outcome, "announce "+t.Announce, text)
	var wrongHost x509.HostnameError
	switch {
	case outcome != Failed:
	case errors.As(res.err, new(misdirectedError)):
		b.add("announce-misdirected", t.master, t.Announce, "%s announces %s, but %s; set announce to an address that leads to this listener", t, t.Announce, text)
	case errors.As(res.err, &wrongHost):
		addCertificateMismatch(&b.troubleList, t.master, t.Address, t.Announce, wrongHost)
	case errors.As(res.err, new(connectError)) || !b.is(own, Failed):
		b.add("announce-unreachable", t.master, t.Announce, "%s announces %s, which does not work from this machine: %s; correct announce, or check DNS, the firewall and the load balancer",
			t, t.Announce, text)
	}
}

// addThrough adds an attempt with the failover client. role is "master" or "replica".
func (b *reportBuilder) addThrough(endpoint *target, role string, res *result) {
	outcome, text := b.outcome(res)
	t := res.route.target
	if outcome == Succeeded && b.usesTLS(t) != b.usesTLS(endpoint) {
		text += "; only one of the two addresses uses TLS, which go-redis and some other libraries cannot be configured for"
	}
	b.addAttempt(outcome, fmt.Sprintf("%s %s through %s", role, cmp.Or(res.named, "(none)"), endpoint), text)
	if outcome == Failed && (t == nil || !b.is(b.results[t].own, Failed) && !b.is(b.results[t].announced, Failed)) {
		b.add("listener-failed", endpoint.master, endpoint.Address, "an application would get an error through %s: %s; "+failedRemedy, endpoint, text)
	}
}
