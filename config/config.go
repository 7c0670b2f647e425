// Package config loads and validates the configuration.
//
// A Config returned by Load or Parse is complete: defaults are applied, secrets are read, addresses
// are resolved and no keys contradict each other. Other packages need not validate it again, and
// must not modify it. Passwords have type Secret, which prints as "***".
package config

import (
	"cmp"
	"slices"
	"time"

	"gopkg.in/yaml.v3"
)

// Config is the complete configuration. Load applies the defaults, so a zero field means "off",
// never "default".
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

// Warnings lists settings that are valid but probably unintended, such as a listener's password key
// without a value. No warning contains a password.
func (c *Config) Warnings() []string { return c.warnings }

// Login is a username and password. If both are empty, holdfast does not authenticate. Login has no
// methods, because Sentinel embeds it and would inherit them.
type Login struct {
	Username     string `yaml:"username"`
	Password     Secret `yaml:"password"`      // the content of PasswordFile, if that is set
	PasswordFile string `yaml:"password_file"` // already read into Password
}

// Redis configures connections to the Redis nodes.
type Redis struct {
	Login `yaml:",inline"`
	TLS   ClientTLS `yaml:"tls"`             // not used in tunnel mode
	Admin Login     `yaml:"admin,omitempty"` // for holdfast's own commands, and never for a client's
}

// Sentinel configures the Sentinel addresses and the connections to them.
type Sentinel struct {
	Addresses    []string          `yaml:"addresses"` // host:port of at least one Sentinel; the others are discovered
	Login        `yaml:",inline"`  // credentials for the Sentinels
	TLS          ClientTLS         `yaml:"tls"`
	PollInterval Duration          `yaml:"poll_interval"` // time between two polls of a Sentinel
	Timeout      Duration          `yaml:"timeout"`       // for one dial, query or role probe
	AddressMap   map[string]string `yaml:"address_map"`   // maps an announced host or host:port to a reachable one
}

// Role selects what serves a listener's clients.
type Role string

// With RoleMaster the master serves the clients, except for reads that Listener.Reads sends to
// replicas. With RoleReplica only replicas serve them. With RoleSentinel holdfast replies as a
// Sentinel, and names its own listeners as master and replicas.
const (
	RoleMaster   Role = "master"
	RoleReplica  Role = "replica"
	RoleSentinel Role = "sentinel"
)

// Mode is how a listener's clients share upstreams.
type Mode string

// The modes of a listener.
const (
	Shared    Mode = "shared"    // clients share upstreams unless they need per-connection state
	Dedicated Mode = "dedicated" // each client has its own upstream
	Tunnel    Mode = "tunnel"    // bytes are forwarded unparsed; no state survives a failover
)

// Reads selects where a listener sends read-only commands.
type Reads string

// Read-only commands go either to the master, like all other commands, or to replicas.
const (
	FromMaster   Reads = "master"
	FromReplicas Reads = "replicas"
)

// Consistency is the guarantee for reads.
type Consistency string

// The consistency levels.
const (
	BySession Consistency = "session"  // a read sees every write that this process has acknowledged
	Strong    Consistency = "strong"   // it sees every write and, with Acknowledge, only replicated ones
	Eventual  Consistency = "eventual" // it sees whatever the replica has
)

// FailurePolicy selects how a client learns that a command has failed for lack of a master.
type FailurePolicy string

// The failure policies.
const (
	FailWithError FailurePolicy = "error" // reply with -UNCERTAIN or -MASTERDOWN
	FailWithClose FailurePolicy = "close" // close the client instead
)

// CheckPolicy selects when holdfast checks that the master answers before it sends a write.
type CheckPolicy string

// The check policies.
const (
	CheckOverdue CheckPolicy = "overdue" // when a reply is overdue
	CheckIdle    CheckPolicy = "idle"    // also after a pause in the traffic
)

// Listener is one address that applications connect to.
type Listener struct {
	Address      string    `yaml:"address"` // host:port with go-sockaddr templates expanded; with port 0 the system picks one
	Master       string    `yaml:"master"`  // the master's name in Sentinel
	Role         Role      `yaml:"role"`
	Mode         Mode      `yaml:"mode"`
	Redis        Login     `yaml:"redis"`                   // overrides the top-level redis login; see LoginFor
	Password     Secret    `yaml:"password,omitempty"`      // password that clients must send to holdfast itself
	PasswordFile string    `yaml:"password_file,omitempty"` // already read into Password
	Trust        bool      `yaml:"trust"`                   // clients need no password and use the redis login
	TLS          ServerTLS `yaml:"tls,omitempty"`           // TLS for client connections

	Announce      string   `yaml:"announce,omitempty"`       // host:port that clients should connect to, if it differs from Address
	Networks      Networks `yaml:"networks,omitempty"`       // only these clients are admitted; empty admits all
	ProxyProtocol Networks `yaml:"proxy_protocol,omitempty"` // the load balancers that send a PROXY header

	MaxWait   *Duration     `yaml:"max_wait,omitempty"` // overrides hold.max_wait unless nil; see HoldFor
	OnFailure FailurePolicy `yaml:"on_failure"`         // what replaces the reply to a command that fails in an outage

	FailFastAfter Duration    `yaml:"fail_fast_after"` // fail commands at once in an outage that is older; 0 disables this
	CheckMaster   CheckPolicy `yaml:"check_master"`    // when a write first waits for a reply from the master

	Reads       Reads            `yaml:"reads"`       // where read-only commands go
	Consistency Consistency      `yaml:"consistency"` // guarantee for reads
	MaxLag      Lag              `yaml:"max_lag"`     // replicas that lag more are not used for reads
	Prefer      []AddressPattern `yaml:"prefer"`      // matching replicas are preferred for reads

	SkipPriority0 bool `yaml:"skip_priority_0"` // do not read from replicas that can never be promoted

	Acknowledge        Replicas       `yaml:"acknowledge"`         // replicas that must confirm a write before the client gets the reply
	AcknowledgeTimeout Duration       `yaml:"acknowledge_timeout"` // how long to wait for that confirmation
	AcknowledgeWithout ShortagePolicy `yaml:"acknowledge_without"` // how to handle writes while the master has too few replicas
	MaxUnreplicated    Duration       `yaml:"max_unreplicated"`    // reject writes once a write has been unreplicated for longer; 0 disables this
}

// ShortagePolicy selects how writes are handled while the master has fewer replicas than must
// acknowledge them.
type ShortagePolicy string

// The replica shortage policies.
const (
	Refuse   ShortagePolicy = "refuse"   // reject writes
	Continue ShortagePolicy = "continue" // the master's reply is sufficient
)

// Hold limits how long commands wait for a master, and how much memory they use.
type Hold struct {
	MaxWait  Duration `yaml:"max_wait"`  // per command; 0 fails immediately; see Wait
	MaxBytes Size     `yaml:"max_bytes"` // total for the unsent commands of all held clients; also limits all unread replies
}

// Wait returns how long a command may be held. downAfter is the time after which the Sentinels
// consider the master down. With Auto, the result is long enough to cover the failover after a
// crash.
func (h Hold) Wait(downAfter time.Duration) time.Duration {
	if h.MaxWait != Auto {
		return time.Duration(h.MaxWait)
	}
	return max(30*time.Second, downAfter+15*time.Second)
}

// Release selects when held commands are released to a new master.
type Release string

// The release policies. Commands are held until the condition is met.
const (
	Promoted  Release = "promoted"  // the selected replica reports role:master
	Confirmed Release = "confirmed" // a Sentinel's configuration also names it as the master
)

// Lineage selects how to handle a new master whose data does not descend from that of the previous
// master.
type Lineage string

// The lineage policies.
const (
	LineageWarn    Lineage = "warn"    // use the master and warn
	LineageRequire Lineage = "require" // do not use the master until an operator intervenes
)

// OnCrash selects what holdfast does when the master has crashed.
type OnCrash string

// The crash policies.
const (
	OnCrashWait    OnCrash = "wait"    // wait until the Sentinels consider the master down
	OnCrashRequest OnCrash = "request" // ask a Sentinel for a failover as soon as that is safe
)

// Failover configures the behavior during a change of master.
type Failover struct {
	Lineage         Lineage  `yaml:"lineage"`
	Release         Release  `yaml:"release"`
	FenceTimeout    Duration `yaml:"fence_timeout"`     // a fence is lifted after this time if no promotion follows
	RequireQuorum   bool     `yaml:"require_quorum"`    // fence as soon as fewer than a quorum of Sentinels respond
	DemoteOldMaster bool     `yaml:"demote_old_master"` // turn an old master that still reports role:master into a replica without waiting for Sentinel

	// ReissueBlocking resends BLPOP and similar commands to the new master, even though the old
	// master may have popped an element whose reply was lost.
	ReissueBlocking bool `yaml:"reissue_blocking"`

	OnCrash OnCrash `yaml:"on_crash"`
}

// Limits bounds the use of memory and file descriptors.
type Limits struct {
	MaxClients   int  `yaml:"max_clients"`   // total for all listeners
	ClientBuffer Size `yaml:"client_buffer"` // unsent replies per client; above this its upstream is not read
	ReplayBytes  Size `yaml:"replay_bytes"`  // unanswered commands retained per client for resending
	Loops        int  `yaml:"loops"`         // event loops; 0 means 1 for up to 3 cores, otherwise half the cores, at most 4
}

// Drain configures graceful shutdown.
type Drain struct {
	Timeout Duration `yaml:"timeout"` // 0 disconnects all clients immediately
}

// Handover configures how clients move to another process: to the new process during a reload, and
// to another node when a virtual address moves there.
type Handover struct {
	Linger   Duration `yaml:"linger"`    // how long the old process keeps serving clients that cannot be handed over
	Address  string   `yaml:"address"`   // listen address for other nodes; empty disables migration
	Peers    []string `yaml:"peers"`     // handover addresses of all nodes; may include this node's
	CAFile   string   `yaml:"ca_file"`   // PEM file of the CAs that signed the nodes' certificates
	CertFile string   `yaml:"cert_file"` // PEM certificate of this node, valid for its host in Peers
	KeyFile  string   `yaml:"key_file"`  // PEM private key for CertFile

	keys *Keys // set during validation
}

// Health configures the HTTP server for probes, metrics and status. An empty Address disables it.
type Health struct {
	Address string `yaml:"address"`
}

// Log configures logging.
type Log struct {
	Level  string `yaml:"level"`  // debug, info, warn, error
	Format string `yaml:"format"` // json, console, auto (json unless stderr is a terminal)

	Slow Duration `yaml:"slow_commands"` // slower commands are recorded in the slow log; 0 disables it
}

// Default returns a Config with all default values. It is not valid by itself, because Sentinel
// addresses and listeners have no default.
func Default() Config {
	return Config{
		Sentinel: Sentinel{PollInterval: Duration(time.Second), Timeout: Duration(time.Second)},
		Hold:     Hold{MaxWait: Auto, MaxBytes: 256 << 20},
		Failover: Failover{Release: Confirmed, Lineage: LineageWarn, FenceTimeout: Duration(5 * time.Second), ReissueBlocking: true, OnCrash: OnCrashWait},
		Limits:   Limits{MaxClients: 10000, ClientBuffer: 1 << 20, ReplayBytes: 1 << 20},
		Drain:    Drain{Timeout: Duration(10 * time.Second)},
		Handover: Handover{Linger: Duration(time.Hour)},
		Health:   Health{Address: "127.0.0.1:9121"},
		Log:      Log{Level: "info", Format: "auto", Slow: Duration(100 * time.Millisecond)},
	}
}

// DefaultListener returns a Listener with all default values.
func DefaultListener() Listener {
	return Listener{Role: RoleMaster, Mode: Shared, OnFailure: FailWithError, CheckMaster: CheckOverdue, Reads: FromMaster, Consistency: BySession, AcknowledgeTimeout: Duration(time.Second), AcknowledgeWithout: Refuse}
}

// LoginFor returns the Redis login for l: the listener's own if it has one, otherwise the top-level
// login, which may be empty.
func (c *Config) LoginFor(l Listener) Login {
	if l.Redis != (Login{}) {
		return l.Redis
	}
	return c.Redis.Login
}

// HoldFor returns the hold limits for the clients of l.
func (c *Config) HoldFor(l Listener) Hold {
	hold := c.Hold
	if l.MaxWait != nil {
		hold.MaxWait = *l.MaxWait
	}
	return hold
}

// Masters maps the name of each configured master to the login used to verify the role of its
// nodes. That is Redis.Admin if it is set, and otherwise the first login of the master's listeners.
func (c *Config) Masters() map[string]Login {
	masters := make(map[string]Login)
	for _, l := range c.Listeners {
		if l.Role != RoleSentinel && masters[l.Master] == (Login{}) {
			masters[l.Master] = cmp.Or(c.Redis.Admin, c.LoginFor(l))
		}
	}
	return masters
}

// LogsInForClients reports whether at least one listener of master authenticates its clients to
// Redis with holdfast's own login.
func (c *Config) LogsInForClients(master string) bool {
	return slices.ContainsFunc(c.Listeners, func(l Listener) bool {
		return l.Master == master && l.Role != RoleSentinel && (l.Trust || l.Password != "")
	})
}

// String returns the effective configuration as YAML, with secrets redacted. To keep the output
// loadable, it omits passwords that came from a file, because password and password_file are
// mutually exclusive.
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
