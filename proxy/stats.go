package proxy

import (
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/durations"
	"holdfast/proxy/command"
)

// stat is what a loop counts, besides refused commands and closed connections.
type stat int

const (
	statAccepted stat = iota
	statAnswered
	statCutCommands
	statResent
	statBytesIn
	statBytesOut
	statUpstreams
	statUpstreamsLost
	statAttachFailed
	statDenied
	statUnexpected
	statHandedOver // accepted here, answered by a successor
	statTakenOver  // accepted by a predecessor
	statUnconfirmed
	statCount
)

// refused is why holdfast answered a command with an error of its own.
type refused int

const (
	refusedUncertain refused = iota
	refusedExpired
	refusedCrowded
	refusedBusy
	refusedTooLarge
	refusedPolicy
	refusedMoved
	refusedAuth
	refusedProtocol
	refusedUnreplicated
	refusedCount
)

// String returns the reason as a metric label.
func (r refused) String() string {
	return [...]string{"uncertain", "expired", "hold_bytes", "busy", "too_large", "policy", "moved", "auth", "protocol", "unreplicated"}[r]
}

// cut is why holdfast or the client ended a connection.
type cut int

const (
	cutNone      cut = iota // a regular end: QUIT, or the client closed with nothing due
	cutClient               // the client went away with commands unanswered
	cutSlow                 // it did not read, and too much was kept for it
	cutHalfReply            // it had received a part of a reply that cannot be completed
	cutState                // the state of its connection cannot be restored
	cutLogin                // the new master refuses its login
	cutStray                // a reply came that no command had asked for
	cutTunnel               // a tunnel cannot continue on another connection
	cutDrain                // holdfast is stopping, and the client was at rest
	cutDeadline             // holdfast is stopping, and the client was not at rest in time
	cutWeb                  // it spoke HTTP
	cutAddress              // the address that it was connected to has left this machine
	cutCrowded              // the master accepts no more clients, and others share a connection
	cutKilled               // another client or an operator closed it
	cutServer               // a healthy master closed its connection
	cutCount
)

// String returns the reason as a metric label.
func (c cut) String() string {
	return [...]string{"done", "client", "slow", "half_reply", "state", "login", "stray_reply", "tunnel", "drain", "drain_deadline", "http", "address", "maxclients", "killed", "server"}[c]
}

// counts are written by one loop and may be read by any goroutine.
type counts struct {
	stats    [statCount]atomic.Uint64
	refusals [refusedCount]atomic.Uint64
	failures [len(codes)]atomic.Uint64
	cuts     [cutCount]atomic.Uint64
	pins     [command.PinCount]atomic.Uint64
	pinned   [command.PinCount]atomic.Int64 // the present number; command.PinNone and command.PinMode are not counted
	held     durations.Histogram            // waits for a master
}

func (c *counts) add(s stat, n int) { c.stats[s].Add(uint64(n)) }
func (c *counts) refuse(r refused)  { c.refusals[r].Add(1) }
func (c *counts) cut(why cut)       { c.cuts[why].Add(1) }
func (c *counts) get(s stat) uint64 { return c.stats[s].Load() }

// Stats is a snapshot for the status page and the metrics.
type Stats struct {
	Totals
	Listeners []ListenerStats
	Masters   []MasterStats
}

// Totals are figures about all listeners and masters together.
type Totals struct {
	Draining    bool        `json:"draining"`
	Clients     int         `json:"clients"`               // connected
	Via         map[int]int `json:"clients_via,omitempty"` // how many of these have their TLS in an older process, by its pid
	Relays      int         `json:"relays,omitempty"`      // TLS connections whose clients a successor serves
	Upstreams   int         `json:"upstreams"`             // connections to masters
	Shared      int         `json:"shared_upstreams"`      // how many of these carry the commands of many clients
	Connections uint64      `json:"connections"`           // accepted since the start
	TurnedAway  uint64      `json:"turned_away"`           // closed at once, because limits.max_clients or the limit of open files was reached
	Bounds      []Bound     `json:"bounds"`
}

// Bound is a limit and how much of it is used.
type Bound struct {
	Name  string `json:"name"` // clients, files, or bytes kept: waiting, unread, sessions
	Key   string `json:"key"`  // the setting that contains the limit
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"`
}

// level is how many bytes a loop keeps for its clients. The loop updates it when asked, together
// with site.told and traffic.told.
type level struct {
	asked                     atomic.Bool
	waiting, unread, sessions atomic.Int64
}

// note asks the loop to update its level; the next snapshot shows it.
func (l *loop) note() {
	if l.level.asked.CompareAndSwap(false, true) {
		l.post(func(l *loop) {
			l.level.waiting.Store(int64(l.hold.heldBytes))
			l.level.unread.Store(int64(l.unread))
			l.level.sessions.Store(int64(l.kept))
			for _, site := range l.sites {
				site.told.Store(new(site.times))
			}
			for _, t := range l.traffic {
				t.told.Store(new(t.Traffic))
			}
			l.level.asked.Store(false)
		})
	}
}

// bounds returns the limits for all clients together.
func (p *Proxy) bounds() []Bound {
	waiting := Bound{Name: "waiting_bytes", Key: "hold.max_bytes"}
	unread := Bound{Name: "unread_bytes", Key: "hold.max_bytes"}
	sessions := Bound{Name: "session_bytes", Key: "hold.max_bytes"}
	for _, l := range p.loops {
		waiting.Used, waiting.Limit = waiting.Used+l.level.waiting.Load(), waiting.Limit+int64(p.holdBytes)
		unread.Used, unread.Limit = unread.Used+l.level.unread.Load(), unread.Limit+int64(p.unreadBytes)
		sessions.Used, sessions.Limit = sessions.Used+l.level.sessions.Load(), sessions.Limit+int64(p.mostKept())
		l.note()
	}
	return []Bound{p.files.clientBound(), p.files.bound(), waiting, unread, sessions}
}

// mostFiles returns how many files may be open; 0 if that is unknown.
func mostFiles() int64 {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int64(min(limit.Cur, math.MaxInt64))
}

// ListenerStats describes one listener.
type ListenerStats struct {
	Address string `json:"address"` // as bound; if it is not, as configured
	Master  string `json:"master"`
	Mode    string `json:"mode"`
	Clients int    `json:"clients"`
	Bound   bool   `json:"bound"`
	Error   string `json:"error,omitempty"` // why it does not accept
	TLS     *TLS   `json:"tls,omitempty"`   // missing without TLS
	Traffic

	MaxWait            float64         `json:"max_wait"`            // seconds that a command of its clients waits at most
	Acknowledge        config.Replicas `json:"acknowledge"`         // who must have a write before its client gets the reply
	AcknowledgeWithout config.Without  `json:"acknowledge_without"` // what becomes of writes while the master has too few replicas
}

// TLS describes a listener's certificate and its failed handshakes.
type TLS struct {
	Failed  uint64    `json:"handshakes_failed"`
	Last    string    `json:"last_failure,omitempty"`
	Expires time.Time `json:"certificate_expires"`
	Fault   string    `json:"certificate_fault,omitempty"` // why a renewed certificate cannot be used
}

// MasterStats is what the data path knows about a master, in addition to its View.
type MasterStats struct {
	Name    string    `json:"name"`
	Clients int       `json:"clients"`           // connected
	Waiting int       `json:"waiting"`           // clients that wait for a connection to the master
	Trouble string    `json:"trouble,omitempty"` // why the last attempt to connect clients failed
	Barred  bool      `json:"barred"`            // for that reason no new client is served
	MaxWait float64   `json:"max_wait"`          // seconds that a command waits at most, unless its listener has its own max_wait
	Carried []Carried `json:"carried"`           // the last ten failovers, oldest first
	Reads   []Reads   `json:"reads"`             // from replicas (listeners[].reads), by address
	Counters
}

// Counters count from the start of the process. Commands keep Accepted + TakenOver =
// Answered + the sum of Refused + Cut + HandedOver + InFlight.
type Counters struct {
	Accepted uint64            `json:"commands_accepted"`
	Answered uint64            `json:"commands_answered"`
	Refused  map[string]uint64 `json:"commands_refused"` // answered by holdfast with an error, by reason
	Failed   map[string]uint64 `json:"commands_failed"`  // answered by the master with an error, by its first word
	Cut      uint64            `json:"commands_cut"`     // their client was gone before the reply
	InFlight uint64            `json:"commands_in_flight"`

	TakenOver  uint64 `json:"commands_taken_over"`  // accepted by the previous process
	HandedOver uint64 `json:"commands_handed_over"` // to be answered by the next process

	Resent uint64 `json:"commands_resent"`

	BytesIn         uint64            `json:"bytes_in"`
	BytesOut        uint64            `json:"bytes_out"`
	Whole           durations.Counts  `json:"took"`            // timed commands, from their arrival until the reply was sent to the client
	Node            durations.Counts  `json:"took_at_node"`    // the same, from when they were sent to the master or a replica
	Held            durations.Counts  `json:"held"`            // waits for a connection to the master that have ended
	Closed          map[string]uint64 `json:"closed"`          // client connections, by reason
	Pins            map[string]uint64 `json:"session_pins"`    // times that a client got its own connection to the master, by reason
	Pinned          map[string]int    `json:"sessions_pinned"` // clients that have one now, by reason
	UpstreamsOpened uint64            `json:"upstreams_opened"`
	UpstreamsLost   uint64            `json:"upstreams_lost"`
	AttachFailed    uint64            `json:"attach_failed"`
	RoleDenied      uint64            `json:"role_denied"`      // connections on which the node said that it is no master
	Unconfirmed     uint64            `json:"unconfirmed"`      // writes that were executed, but not confirmed by enough replicas in time
	Unexpected      uint64            `json:"unexpected_reply"` // replies that belong to no command; must stay 0

	// Deprecated: use Held.Count, in JSON held.count.
	Holds uint64 `json:"holds"`
	// Deprecated: use Held.Seconds, in JSON held.seconds.
	HeldSeconds float64 `json:"held_seconds"`
}

// Stats returns a snapshot. It is safe for concurrent use.
func (p *Proxy) Stats() Stats {
	st := Stats{Totals: Totals{
		Draining:    p.draining.Load(),
		Clients:     int(p.clients.Load()),
		Via:         p.via.now(),
		Relays:      int(p.relays.Load()),
		Upstreams:   int(p.upstreams.Load()),
		Shared:      int(p.shared.Load()),
		Connections: p.accepted.Load(),
		TurnedAway:  p.turnedAway.Load(),
		Bounds:      p.bounds(),
	}}
	for _, on := range p.listeners {
		ls := on.stats()
		ls.MaxWait = on.maxWait().Seconds()
		st.Listeners = append(st.Listeners, ls)
	}
	for _, m := range p.masters {
		ms := MasterStats{Name: m.name, Waiting: int(m.waiting.Load()), MaxWait: p.maxWait(m).Seconds(), Counters: p.counters(m)}
		ms.Trouble, ms.Barred, ms.Carried = m.history()
		ms.Reads = m.readStats()
		for _, on := range p.listeners {
			if on.master == m {
				ms.Clients += int(on.clients.Load())
			}
		}
		st.Masters = append(st.Masters, ms)
	}
	return st
}

// counters returns the sums of what the loops counted for one master.
func (p *Proxy) counters(m *master) Counters {
	c := Counters{Refused: map[string]uint64{}, Failed: map[string]uint64{}, Closed: map[string]uint64{}, Pins: map[string]uint64{}, Pinned: map[string]int{}}
	for _, l := range p.loops {
		c.sum(&l.sites[m.index].count)
		if told := l.sites[m.index].told.Load(); told != nil {
			c.Whole.Join(told.whole)
			c.Node.Join(told.node)
		}
	}
	settled := c.Answered + c.Cut + c.HandedOver
	for _, n := range c.Refused {
		settled += n
	}
	if all := c.Accepted + c.TakenOver; all > settled {
		c.InFlight = all - settled
	}
	c.fillDeprecated()
	return c
}

func (c *Counters) sum(of *counts) {
	// Settled commands are read before accepted ones, so that a snapshot never shows more
	// answers than commands.
	c.Answered += of.get(statAnswered)
	c.Cut += of.get(statCutCommands)
	c.HandedOver += of.get(statHandedOver)
	for r := refused(0); r < refusedCount; r++ {
		c.Refused[r.String()] += of.refusals[r].Load()
	}
	for i, code := range codes {
		c.Failed[code] += of.failures[i].Load()
	}
	for why := cutNone; why < cutCount; why++ {
		c.Closed[why.String()] += of.cuts[why].Load()
	}
	for why := command.PinMode + 1; why < command.PinCount; why++ {
		c.Pins[why.String()] += of.pins[why].Load()
		c.Pinned[why.String()] += int(of.pinned[why].Load())
	}
	c.Accepted += of.get(statAccepted)
	c.TakenOver += of.get(statTakenOver)
	c.Resent += of.get(statResent)
	c.BytesIn += of.get(statBytesIn)
	c.BytesOut += of.get(statBytesOut)
	c.Held.Join(of.held.Counts())
	c.UpstreamsOpened += of.get(statUpstreams)
	c.UpstreamsLost += of.get(statUpstreamsLost)
	c.AttachFailed += of.get(statAttachFailed)
	c.RoleDenied += of.get(statDenied)
	c.Unconfirmed += of.get(statUnconfirmed)
	c.Unexpected += of.get(statUnexpected)
}

// ForGood returns how many clients keep their own upstream for good, and the most frequent
// reason: they have changed their connection with CLIENT, or used commands of the server that
// holdfast does not know.
func (c Counters) ForGood() (why string, n int) {
	for _, p := range []command.Pin{command.PinClient, command.PinUnknown} {
		if more := c.Pinned[p.String()]; more > n {
			why, n = p.String(), more
		}
	}
	return why, n
}

// Reads counts what clients have read from one replica.
type Reads struct {
	Address  string `json:"address"`
	Answered uint64 `json:"answered"`
	TooOld   uint64 `json:"too_old"` // discarded, and asked of the master
}

// readStats returns the counts sorted by address.
func (m *master) readStats() []Reads {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := []Reads{}
	for _, addr := range slices.Sorted(maps.Keys(m.reads)) {
		c := m.reads[addr]
		all = append(all, Reads{Address: addr, Answered: c.reads.Load(), TooOld: c.old.Load()})
	}
	return all
}

// readCounts is what loops write for Reads.
type readCounts struct {
	reads atomic.Uint64
	old   atomic.Uint64 // answers that were too old for their client
}

// readsAt returns the counts of a replica, which the loops share.
func (m *master) readsAt(addr string) *readCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.reads[addr]
	if c == nil {
		c = &readCounts{}
		m.reads[addr] = c
	}
	return c
}
