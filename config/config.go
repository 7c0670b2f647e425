// Package config is the configuration file as one checked value.
//
// A Config that Load or Parse gives out is whole: defaults are filled in,
// secrets are read, addresses are resolved and no two keys contradict each
// other, so nobody else checks again. It is not changed afterwards. A password
// inside it is a Secret, which prints as stars.
package config

import (
	"slices"
	"time"

	"gopkg.in/yaml.v3"
)

// Config is everything an operator can say. Load fills the defaults, so a
// zero field here means "off", never "default".
type Config struct {
	Sentinel  Sentinel   `yaml:"sentinel"`
	Redis     Redis      `yaml:"redis"`
	Listeners []Listener `yaml:"listeners"`
	Hold      Hold       `yaml:"hold"`
	Failover  Failover   `yaml:"failover"`
	Limits    Limits     `yaml:"limits"`
	Drain     Drain      `yaml:"drain"`
	Handover  Handover   `yaml:"handover"`
	Health    Health     `yaml:"health"`
	VIP       []VIP      `yaml:"vip"`
	Log       Log        `yaml:"log"`

	warnings []string
}

// Warnings lists what is valid in the configuration but probably not meant, such as a listener's
// password without a value. No warning contains a password.
func (c *Config) Warnings() []string { return c.warnings }

// Login is a user and password; both empty means: do not log in. It has no
// methods, because Sentinel embeds it and would inherit them.
type Login struct {
	Username     string `yaml:"username"`
	Password     Secret `yaml:"password"`      // what was in PasswordFile, if that is given
	PasswordFile string `yaml:"password_file"` // has been read already
}

// Redis says how holdfast talks to the data nodes.
type Redis struct {
	Login `yaml:",inline"`
	TLS   ClientTLS `yaml:"tls"` // not in mode tunnel
}

// Sentinel says where the Sentinels are and how to talk to them.
type Sentinel struct {
	Addresses    []string          `yaml:"addresses"` // host:port of at least one; the others are discovered
	Login        `yaml:",inline"`  // for the Sentinels themselves
	TLS          ClientTLS         `yaml:"tls"`
	PollInterval Duration          `yaml:"poll_interval"` // between two polls of one Sentinel
	Timeout      Duration          `yaml:"timeout"`       // for one dial, question or role probe
	AddressMap   map[string]string `yaml:"address_map"`   // announced host:port or host -> reachable one
}

// Role is what a listener's clients are served by.
type Role string

// Clients are served by the master, but for what its replicas may answer, or by replicas alone.
const (
	ByTheMaster Role = "master"
	ByReplicas  Role = "replica"
)

// Mode is how a listener's clients share upstreams.
type Mode string

// The modes of a listener.
const (
	Shared    Mode = "shared"    // clients share upstreams while their connection has no state of its own
	Dedicated Mode = "dedicated" // every client has an upstream of its own
	Tunnel    Mode = "tunnel"    // bytes only, nothing is understood or carried over
)

// Reads is where a listener's clients read.
type Reads string

// What only reads goes to the master with all else, or to replicas.
const (
	FromMaster   Reads = "master"
	FromReplicas Reads = "replicas"
)

// Consistency is what a client may find at replicas.
type Consistency string

// What a client reads is never older than what it has written or read, or it is whatever a
// replica has.
const (
	BySession Consistency = "session"
	Eventual  Consistency = "eventual"
)

// Listener is one address that applications connect to.
type Listener struct {
	Address      string    `yaml:"address"` // host:port, go-sockaddr templates resolved; port 0: the system picks one
	Master       string    `yaml:"master"`  // the master's name at the Sentinels
	Role         Role      `yaml:"role"`
	Mode         Mode      `yaml:"mode"`
	Redis        Login     `yaml:"redis"`                   // replaces the top-level redis login for this listener, see LoginFor
	Password     Secret    `yaml:"password,omitempty"`      // what clients must present to holdfast itself
	PasswordFile string    `yaml:"password_file,omitempty"` // has been read already
	Trust        bool      `yaml:"trust"`                   // clients are let in as the redis login without a password of their own
	TLS          ServerTLS `yaml:"tls"`                     // how clients are spoken to

	MaxWait *Duration `yaml:"max_wait,omitempty"` // replaces hold.max_wait for this listener; nil: it does not, see HoldFor

	Reads       Reads       `yaml:"reads"`       // where what only reads goes
	Consistency Consistency `yaml:"consistency"` // of what replicas answer
	MaxLag      Lag         `yaml:"max_lag"`     // a replica that is further behind is not read from
	Prefer      []Place     `yaml:"prefer"`      // replicas there are read from first

	SkipPriority0 bool `yaml:"skip_priority_0"` // replicas that are never promoted are not read from

	Acknowledge        Replicas `yaml:"acknowledge"`         // who must have a write before its client hears of it
	AcknowledgeTimeout Duration `yaml:"acknowledge_timeout"` // for the replicas to confirm it
	AcknowledgeWithout Without  `yaml:"acknowledge_without"` // what becomes of writes while the master has too few replicas
	MaxUnreplicated    Duration `yaml:"max_unreplicated"`    // writes are refused when one has been the master's alone for longer; 0: they are not
}

// Without is what becomes of writes while the master has fewer replicas than have to confirm them.
type Without string

// The policies for writes without replicas.
const (
	Refuse   Without = "refuse"   // they are refused
	Continue Without = "continue" // the master's word is enough
)

// Hold bounds the waiting for a master.
type Hold struct {
	MaxWait  Duration `yaml:"max_wait"`  // per command; 0: answer at once; see Wait
	MaxBytes Size     `yaml:"max_bytes"` // unsent commands of all waiting clients together; unread replies of all, too
}

// Wait is how long a command may wait for a master whose Sentinels hold it for dead after
// downAfter: with Auto it outlasts a crash.
func (h Hold) Wait(downAfter time.Duration) time.Duration {
	if h.MaxWait != Auto {
		return time.Duration(h.MaxWait)
	}
	return max(30*time.Second, downAfter+15*time.Second)
}

// Release is when a new master may be used.
type Release string

// The release policies. Both hold commands until then and neither loses any.
const (
	Promoted  Release = "promoted"  // the named replica itself says role:master
	Confirmed Release = "confirmed" // a Sentinel's configuration names it too
)

// Lineage is what to do with a new master whose data do not continue those of the one before.
type Lineage string

// The lineage policies.
const (
	LineageWarn    Lineage = "warn"    // serve it, and say so
	LineageRequire Lineage = "require" // do not serve it before an operator has looked at it
)

// Failover says what happens around a change of master.
type Failover struct {
	Lineage         Lineage  `yaml:"lineage"`
	Release         Release  `yaml:"release"`
	FenceTimeout    Duration `yaml:"fence_timeout"`     // a fence without a promotion ends after this
	RequireQuorum   bool     `yaml:"require_quorum"`    // fence as soon as fewer than a quorum of Sentinels answer
	DemoteOldMaster bool     `yaml:"demote_old_master"` // make an old master that still claims its role a replica, instead of waiting for Sentinel

	// ReissueBlocking has BLPOP and the like wait on at the new master, though the old
	// one may have taken an element for an answer that never came.
	ReissueBlocking bool `yaml:"reissue_blocking"`
}

// Limits bounds memory and descriptors.
type Limits struct {
	MaxClients   int  `yaml:"max_clients"`   // of all listeners together
	ClientBuffer Size `yaml:"client_buffer"` // unsent replies per client, then its upstream is not read
	ReplayBytes  Size `yaml:"replay_bytes"`  // unanswered commands kept per client, to send them again
	Loops        int  `yaml:"loops"`         // event loops; 0: 1 up to 3 cores, then half of them, at most 4
}

// Drain bounds the shutdown.
type Drain struct {
	Timeout Duration `yaml:"timeout"` // 0: cut everybody at once
}

// Handover is how clients go on with another process: on this machine at a reload, and on another node when
// a virtual address moves there.
type Handover struct {
	Linger   Duration `yaml:"linger"`    // for how long the process before serves those who cannot go to the next
	Address  string   `yaml:"address"`   // where other nodes find this one; empty: clients go to no other node
	Peers    []string `yaml:"peers"`     // those of all nodes, this one's own may be among them
	CAFile   string   `yaml:"ca_file"`   // PEM: who has signed the nodes' certificates
	CertFile string   `yaml:"cert_file"` // PEM: this node's, for its host in peers
	KeyFile  string   `yaml:"key_file"`  // PEM: its private key

	keys *Keys // set when it is checked
}

// Health is the address of the probes, metrics and status; empty: none.
type Health struct {
	Address string `yaml:"address"`
}

// Log says what is logged and how.
type Log struct {
	Level  string `yaml:"level"`  // debug, info, warn, error
	Format string `yaml:"format"` // json, console, auto (json unless stderr is a terminal)

	Slow Duration `yaml:"slow_commands"` // those that take longer are in the slow log; 0: none
}

// Default is the configuration in which nothing was said. It is not usable as
// it stands: Sentinels and listeners have no default.
func Default() Config {
	return Config{
		Sentinel: Sentinel{PollInterval: Duration(time.Second), Timeout: Duration(time.Second)},
		Hold:     Hold{MaxWait: Auto, MaxBytes: 256 << 20},
		Failover: Failover{Release: Confirmed, Lineage: LineageWarn, FenceTimeout: Duration(5 * time.Second), ReissueBlocking: true},
		Limits:   Limits{MaxClients: 10000, ClientBuffer: 1 << 20, ReplayBytes: 1 << 20},
		Drain:    Drain{Timeout: Duration(10 * time.Second)},
		Handover: Handover{Linger: Duration(time.Hour)},
		Health:   Health{Address: "127.0.0.1:9121"},
		Log:      Log{Level: "info", Format: "auto", Slow: Duration(100 * time.Millisecond)},
	}
}

// DefaultListener is a listener of which nothing was said.
func DefaultListener() Listener {
	return Listener{Role: ByTheMaster, Mode: Shared, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: Duration(time.Second), AcknowledgeWithout: Refuse}
}

// LoginFor is how holdfast logs in to Redis for l: l's own login, else the one
// of the whole configuration, else none.
func (c *Config) LoginFor(l Listener) Login {
	if l.Redis != (Login{}) {
		return l.Redis
	}
	return c.Redis.Login
}

// HoldFor returns the limits on waiting that apply to l's clients.
func (c *Config) HoldFor(l Listener) Hold {
	hold := c.Hold
	if l.MaxWait != nil {
		hold.MaxWait = *l.MaxWait
	}
	return hold
}

// Masters names every master in use and how to log in to its nodes to prove
// their role. Of several listeners of one master, the first that has a login
// gives it.
func (c *Config) Masters() map[string]Login {
	masters := make(map[string]Login)
	for _, l := range c.Listeners {
		if masters[l.Master] == (Login{}) {
			masters[l.Master] = c.LoginFor(l)
		}
	}
	return masters
}

// Lends reports whether clients of this master are logged in as holdfast, at one of its listeners at least.
func (c *Config) Lends(master string) bool {
	return slices.ContainsFunc(c.Listeners, func(l Listener) bool { return l.Master == master && (l.Trust || l.Password != "") })
}

// String is the configuration in effect as YAML, secrets as stars. It can be loaded again, so a
// password that came from a file is left out: the two keys exclude each other.
func (c Config) String() string {
	c.Listeners, c.VIP = slices.Clone(c.Listeners), slices.Clone(c.VIP)
	c.forEachPassword(func(_ string, password *Secret, file string) {
		if file != "" {
			*password = ""
		}
	})
	text, err := yaml.Marshal(c)
	if err != nil {
		return "configuration cannot be printed: " + err.Error()
	}
	return string(text)
}
