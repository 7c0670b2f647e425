package health

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast/doctor"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// processStartedAt is before this process reads its configuration.
var processStartedAt = time.Now()

// Status is all that holdfast knows of itself at one moment: the body of
// /status. Times are absolute, spans are in seconds.
type Status struct {
	Build
	Now       time.Time                `json:"now"`
	Host      string                   `json:"host"` // the name of the machine
	PID       int                      `json:"pid"`
	Since     time.Time                `json:"since"`     // when the process started
	Uptime    float64                  `json:"uptime"`    // seconds
	Ready     bool                     `json:"ready"`     // clients of at least one master are served
	NotReady  []string                 `json:"not_ready"` // masters whose clients are not served, and why
	Troubles  []doctor.Trouble         `json:"troubles"`  // what an operator should look at, the worst first
	Masters   []Master                 `json:"masters"`
	Sentinels []sentinel.SentinelStats `json:"sentinels"`
	Listeners []proxy.ListenerStats    `json:"listeners"`
	Routers   []vip.Stats              `json:"vip"` // the virtual addresses
	Moves     Moves                    `json:"moves"`
	Proxy     proxy.Totals             `json:"proxy"`

	Reload Reload `json:"reload"`

	Certificates []sentinel.Certificate `json:"certificates"` // holdfast's own, for nodes and Sentinels
}

// Master is one configured master: its View, what the Sentinels say and what
// its clients did. The replicas of one, if a listener is for them alone, are another, with
// the name NAME/replicas and the address of the replica that serves.
type Master struct {
	Name      string             `json:"name"`
	Role      string             `json:"role"`                 // of the node that serves: master or replica
	State     string             `json:"state"`                // unknown, verifying, serving, fenced or doubt
	Epoch     uint64             `json:"epoch"`                // of the Sentinel configuration that names it
	Address   string             `json:"address"`              // "" while no configuration is believed
	RunID     string             `json:"run_id,omitempty"`     // of the process that proved its role
	Proven    bool               `json:"proven"`               // the node itself has said role:master to holdfast
	Reason    string             `json:"reason"`               // for the state
	Since     time.Time          `json:"since"`                // time of the last change of the state; for a master that is not served, when that began
	LastProbe string             `json:"last_probe,omitempty"` // the node's last answer when asked for its role
	LastProof time.Time          `json:"last_proof,omitzero"`  // when it last said role:master
	Sentinels Sight              `json:"sentinels"`
	Attached  int                `json:"attached_replicas"` // by the master's own count
	Replicas  []sentinel.Replica `json:"replicas"`          // the first hundred, by address
	Restarts  uint64             `json:"restarts"`          // without a failover
	Losses    uint64             `json:"losses"`            // how many of these with an older or empty data set
	Failovers []Failover         `json:"failovers"`

	Latency Latency           `json:"latency"`
	Traffic proxy.MasterStats `json:"traffic"`
}

// Sight counts the Sentinels of a master.
type Sight struct {
	Known  int `json:"known"`  // watch the master
	Answer int `json:"answer"` // how many of these answer
	Needed int `json:"needed"` // needed to elect the leader of a failover
}

// Failover is one time without a served master. The steps are in the order in
// which they happened.
type Failover struct {
	Number  uint64         `json:"number"` // counted from the start of the process
	From    string         `json:"from"`
	To      string         `json:"to"` // equal to from if the master came back
	Epoch   uint64         `json:"epoch"`
	Why     string         `json:"why"`
	Began   time.Time      `json:"began"`
	Held    float64        `json:"held"` // seconds without a served master
	Steps   []Step         `json:"steps"`
	Lost    int64          `json:"lost_bytes,omitempty"` // written by the old master and missing on the new one; a lower bound
	Clients *proxy.Carried `json:"clients,omitempty"`    // what the failover meant to the clients, once that is known
}

// Step is something that happened in a failover.
type Step struct {
	What  string  `json:"what"`  // doubted, fenced, selected, promoted, switched, served
	After float64 `json:"after"` // seconds since the failover began
}

// status combines the snapshots of the lower packages.
func (s *Server) status() *Status {
	snap := s.snapshot()
	now, sentinelStats, proxyStats := snap.Now, snap.Sentinel, snap.Proxy
	host, _ := os.Hostname()
	st := &Status{
		Build: s.build, Host: host, PID: os.Getpid(), Now: now, Since: processStartedAt, Uptime: now.Sub(processStartedAt).Seconds(),
		Masters: []Master{}, Sentinels: nonNil(sentinelStats.Sentinels), Listeners: nonNil(proxyStats.Listeners),
		Routers: nonNil(snap.Routers), Moves: s.sources.moves(),
		Proxy: proxyStats.Totals,
	}
	st.Certificates, st.Reload = nonNil(sentinelStats.Certificates), s.sources.reload()
	for i, t := range proxyStats.Masters {
		m := masterStatus(sentinelStats, withDeprecatedHolds(t))
		m.Latency = s.history.latency(i)
		st.Masters = append(st.Masters, m)
	}
	for i, snap := range st.Sentinels {
		st.Sentinels[i].Masters = nonNil(snap.Masters)
	}
	st.Proxy.Bounds = nonNil(st.Proxy.Bounds)
	st.Troubles = nonNil(s.troubleHistory.Date(now, snap.Troubles()))
	st.NotReady = nonNil(st.notReadyReasons(""))
	st.Ready = st.servesAnyMaster()
	return st
}

// nonNil returns l, or an empty list for nil, so that JSON contains [] and not null.
func nonNil[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}

// masterStatus combines the information about one master.
func masterStatus(stats sentinel.Stats, proxyStats proxy.MasterStats) Master {
	proxyStats.Carried = nonNil(proxyStats.Carried)
	m := Master{
		Name: proxyStats.Name, Role: "master", State: sentinel.Unknown.String(), Traffic: proxyStats,
		Replicas: []sentinel.Replica{}, Failovers: []Failover{},
	}
	if i := slices.IndexFunc(stats.Deputies, func(v *sentinel.View) bool { return v.Name == proxyStats.Name }); i >= 0 {
		v := stats.Deputies[i]
		m.Role = "replica"
		m.State, m.Address, m.RunID, m.Proven, m.Since, m.Reason = v.State.String(), v.Master, v.RunID, v.Proven, v.Since, v.Reason
		return m
	}
	i := slices.IndexFunc(stats.Masters, func(s sentinel.MasterStats) bool { return s.View.Name == proxyStats.Name })
	if i < 0 {
		return m
	}
	s := stats.Masters[i]
	m.State, m.Epoch, m.Address, m.RunID = s.View.State.String(), s.View.Epoch, s.View.Master, s.View.RunID
	m.Proven, m.Since, m.Reason = s.View.Proven, s.View.Since, cmp.Or(s.Reason, s.View.Reason)
	if !s.Unserved.IsZero() {
		m.Since = s.Unserved
	}
	m.LastProbe, m.LastProof = s.LastProbe, s.LastProof
	m.Sentinels = Sight{Known: s.KnownSentinels, Answer: s.SightedSentinels, Needed: s.NeededSentinels}
	m.Attached, m.Restarts, m.Losses = s.AttachedReplicas, s.Reboots, s.Losses
	m.Replicas = nonNil(truncateReplicas(s.Replicas))
	for _, f := range s.Failovers {
		m.Failovers = append(m.Failovers, failoverStatus(f, proxyStats.Carried))
	}
	return m
}

func failoverStatus(f sentinel.Failover, clientStats []proxy.Carried) Failover {
	out := Failover{
		Number: f.Number, From: f.From, To: f.To, Epoch: f.Epoch, Why: f.Why, Began: f.Began,
		Held: f.Held().Seconds(), Steps: failoverSteps(f), Lost: f.Lost,
	}
	for i, c := range clientStats {
		if c.Number == f.Number {
			out.Clients = &clientStats[i]
		}
	}
	return out
}

// failoverSteps lists the steps in order.
func failoverSteps(f sentinel.Failover) (steps []Step) {
	for _, s := range f.Steps() {
		steps = append(steps, Step{What: s.Name, After: s.At.Sub(f.Began).Seconds()})
	}
	slices.SortStableFunc(steps, func(a, b Step) int { return cmp.Compare(a.After, b.After) })
	return steps
}

// isServing reports whether commands reach a master.
func (m Master) isServing() bool { return m.State == sentinel.Serving.String() }

// Moved reports whether the failover ended with another master.
func (f Failover) Moved() bool { return f.From != f.To }

// Story returns the steps in one line: "fenced 0ms, selected 78ms, served 1.1s".
func (f Failover) Story() string {
	parts := make([]string, len(f.Steps))
	for i, s := range f.Steps {
		parts[i] = s.What + " " + formatSeconds(s.After)
	}
	return strings.Join(parts, ", ")
}
