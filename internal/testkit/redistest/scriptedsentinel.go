package redistest

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// SentinelState is the state that a ScriptedSentinel reports.
type SentinelState struct {
	ID      string // SENTINEL MYID
	Tilt    bool
	Masters map[string]*MasterState // by name
}

// MasterState is a master as a Sentinel reports it.
//
// Between the promotion and the end of a failover, the leading Sentinel already returns the new
// address for GET-MASTER-ADDR-BY-NAME, while SENTINEL MASTER, MASTERS and INFO show the old address
// with the new epoch. To simulate this, set ListedAddr to the old address.
type MasterState struct {
	Addr       string // host:port, for GET-MASTER-ADDR-BY-NAME
	ListedAddr string // host:port, for SENTINEL MASTER, MASTERS and INFO; "": same as Addr
	Epoch      uint64 // config-epoch
	Quorum     int
	RunID      string
	Flags      string            // "": master
	Fields     map[string]string // extra or overridden fields, such as "failover-state"
	Replicas   []PeerState
	Sentinels  []PeerState // the other Sentinels
}

// PeerState is a replica or another Sentinel as a Sentinel reports it.
type PeerState struct {
	Addr   string // host:port
	ID     string // run id
	Flags  string // "": slave or sentinel
	Fields map[string]string
}

// ScriptedSentinel is a ScriptedServer that acts as a Sentinel. It implements AUTH, CLIENT, HELLO,
// INFO, PING, ROLE, the subscribe commands and the SENTINEL subcommands CKQUORUM, FAILOVER,
// GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, MYID, REPLICAS, SENTINELS and SLAVES. Handle overrides
// any of them, Publish sends an event, and RequireAuth sets the password.
type ScriptedSentinel struct {
	*ScriptedServer

	mu    sync.Mutex
	state SentinelState
}

// NewScriptedSentinel starts a scripted Sentinel and closes it when the test ends. It initially
// monitors no master.
func NewScriptedSentinel(tb testing.TB) *ScriptedSentinel {
	return newScriptedSentinel(NewScriptedServer(tb))
}

// ListenSentinel starts a scripted Sentinel outside a test. The caller must Close it.
func ListenSentinel() (*ScriptedSentinel, error) {
	s, err := ListenScripted("")
	if err != nil {
		return nil, err
	}
	return newScriptedSentinel(s), nil
}

func newScriptedSentinel(server *ScriptedServer) *ScriptedSentinel {
	s := &ScriptedSentinel{
		ScriptedServer: server,
		state:          SentinelState{ID: newRunID(), Masters: make(map[string]*MasterState)},
	}
	s.addSessionHandlers(func() (mode, role string) { return "sentinel", "" })
	s.Handle("INFO", s.withLock(s.handleInfo))
	s.Handle("ROLE", s.withLock(s.handleRole))
	s.Handle("SENTINEL MYID", s.withLock(func(c *Conn, _ []string) { c.WriteBulkString(s.state.ID) }))
	s.Handle("SENTINEL MASTERS", s.withLock(s.handleMasters))
	s.Handle("SENTINEL", Error("ERR Unknown sentinel subcommand or wrong number of arguments"))
	for name, handle := range map[string]func(*Conn, string, *MasterState){
		"CKQUORUM":  handleCkquorum,
		"FAILOVER":  func(c *Conn, _ string, _ *MasterState) { c.WriteString("OK") },
		"MASTER":    func(c *Conn, name string, m *MasterState) { c.writeFields(m.fields(name)) },
		"REPLICAS":  func(c *Conn, _ string, m *MasterState) { c.writeReplicas(m) },
		"SLAVES":    func(c *Conn, _ string, m *MasterState) { c.writeReplicas(m) },
		"SENTINELS": func(c *Conn, _ string, m *MasterState) { c.writeSentinels(m) },
	} {
		s.Handle("SENTINEL "+name, s.withLock(s.withMaster(handle)))
	}
	s.Handle("SENTINEL GET-MASTER-ADDR-BY-NAME", s.withLock(s.handleMasterAddr))
	return s
}

// Update calls f to modify the state. The change applies from the next command on.
func (s *ScriptedSentinel) Update(f func(*SentinelState)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.state)
}

// SwitchMaster sets the address and epoch of the named master and then publishes +switch-master,
// like a Sentinel that learns of a failover.
func (s *ScriptedSentinel) SwitchMaster(name, to string, epoch uint64) {
	var from string
	s.Update(func(st *SentinelState) {
		m := st.Masters[name]
		from = m.listedAddr()
		m.Addr, m.ListedAddr, m.Epoch = to, "", epoch
	})
	s.Publish("+switch-master", strings.Join([]string{name, spaceSeparated(from), spaceSeparated(to)}, " "))
}

// withLock wraps h so that the state cannot change while it runs.
func (s *ScriptedSentinel) withLock(h Handler) Handler {
	return func(c *Conn, args []string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		h(c, args)
	}
}

// withMaster returns the Handler for a SENTINEL subcommand whose argument is a master name.
func (s *ScriptedSentinel) withMaster(handle func(*Conn, string, *MasterState)) Handler {
	return func(c *Conn, args []string) {
		if len(args) != 3 {
			c.WriteError(fmt.Sprintf("ERR wrong number of arguments for 'sentinel|%s' command", strings.ToLower(args[1])))
			return
		}
		m := s.state.Masters[args[2]]
		if m == nil {
			c.WriteError("ERR No such master with that name")
			return
		}
		handle(c, args[2], m)
	}
}

// handleMasterAddr replies null for an unknown name, where the other subcommands reply with an
// error.
func (s *ScriptedSentinel) handleMasterAddr(c *Conn, args []string) {
	m := s.state.Masters[args[len(args)-1]]
	if m == nil {
		c.WriteNullArray()
		return
	}
	host, port, _ := net.SplitHostPort(m.Addr)
	c.WriteStrings(host, port)
}

func (s *ScriptedSentinel) handleMasters(c *Conn, _ []string) {
	c.WriteArray(len(s.state.Masters))
	for _, name := range s.masterNames() {
		c.writeFields(s.state.Masters[name].fields(name))
	}
}

func (s *ScriptedSentinel) masterNames() []string {
	return slices.Sorted(maps.Keys(s.state.Masters))
}

func (s *ScriptedSentinel) handleRole(c *Conn, _ []string) {
	c.WriteArray(2)
	c.WriteBulkString("sentinel")
	c.WriteStrings(s.masterNames()...)
}

func (s *ScriptedSentinel) handleInfo(c *Conn, _ []string) {
	tilt, since := 0, -1
	if s.state.Tilt {
		tilt, since = 1, 1
	}
	var b strings.Builder
	fmt.Fprintf(&b, "# Server\r\nredis_version:%s\r\nredis_mode:sentinel\r\nrun_id:%s\r\n\r\n", serverVersion, s.state.ID)
	fmt.Fprintf(&b, "# Sentinel\r\nsentinel_masters:%d\r\nsentinel_tilt:%d\r\nsentinel_tilt_since_seconds:%d\r\n",
		len(s.state.Masters), tilt, since)
	for i, name := range s.masterNames() {
		m := s.state.Masters[name]
		status := "ok"
		for _, down := range []string{"s_down", "o_down"} { // o_down takes precedence
			if hasFlag(m.Flags, down) {
				status = strings.ReplaceAll(down, "_", "")
			}
		}
		fmt.Fprintf(&b, "master%d:name=%s,status=%s,address=%s,slaves=%d,sentinels=%d\r\n",
			i, name, status, m.listedAddr(), len(m.Replicas), len(m.Sentinels)+1)
	}
	c.WriteBulkString(b.String())
}

// handleCkquorum counts this Sentinel and all others that are not down as usable.
func handleCkquorum(c *Conn, _ string, m *MasterState) {
	usable, known := 1, 1+len(m.Sentinels)
	for _, p := range m.Sentinels {
		if !hasFlag(p.Flags, "s_down") {
			usable++
		}
	}
	switch {
	case usable < m.Quorum:
		c.WriteError(fmt.Sprintf("NOQUORUM %d usable Sentinels. Not enough available Sentinels to reach the specified quorum for this master", usable))
	case usable < known/2+1:
		c.WriteError(fmt.Sprintf("NOQUORUM %d usable Sentinels. Not enough available Sentinels to reach the majority and authorize a failover", usable))
	default:
		c.WriteString(fmt.Sprintf("OK %d usable Sentinels. Quorum and failover authorization can be reached", usable))
	}
}

// hasFlag reports whether the comma-separated list flags contains flag.
func hasFlag(flags, flag string) bool { return slices.Contains(strings.Split(flags, ","), flag) }

func (m *MasterState) listedAddr() string {
	if m.ListedAddr != "" {
		return m.ListedAddr
	}
	return m.Addr
}

// field is a name and its value in a Sentinel's reply.
type field struct{ name, value string }

func (m *MasterState) fields(name string) []field {
	flags := m.Flags
	if flags == "" {
		flags = "master"
	}
	return mergeFields(slices.Concat(instanceFields(name, m.listedAddr(), m.RunID, flags), []field{
		{"info-refresh", "1000"},
		{"role-reported", "master"},
		{"role-reported-time", "1000"},
		{"config-epoch", strconv.FormatUint(m.Epoch, 10)},
		{"num-slaves", strconv.Itoa(len(m.Replicas))},
		{"num-other-sentinels", strconv.Itoa(len(m.Sentinels))},
		{"quorum", strconv.Itoa(m.Quorum)},
		{"failover-timeout", "10000"},
		{"parallel-syncs", "1"},
	}), m.Fields)
}

// instanceFields returns the fields common to masters, replicas and Sentinels.
func instanceFields(name, addr, id, flags string) []field {
	host, port, _ := net.SplitHostPort(addr)
	return []field{
		{"name", name}, {"ip", host}, {"port", port}, {"runid", id}, {"flags", flags},
		{"link-pending-commands", "0"}, {"link-refcount", "1"},
		{"last-ping-sent", "0"}, {"last-ok-ping-reply", "100"}, {"last-ping-reply", "100"},
		{"down-after-milliseconds", "1000"},
	}
}

// mergeFields applies overrides to list, appending the fields that it lacks.
func mergeFields(list []field, overrides map[string]string) []field {
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		i := slices.IndexFunc(list, func(f field) bool { return f.name == name })
		if i < 0 {
			list = append(list, field{name, overrides[name]})
		} else {
			list[i].value = overrides[name]
		}
	}
	return list
}

func (c *Conn) writeFields(list []field) {
	c.WriteMap(len(list))
	for _, f := range list {
		c.writePairs(f.name, f.value)
	}
}

// writeReplicas writes the list of replicas. A replica's name is its address.
func (c *Conn) writeReplicas(m *MasterState) {
	host, port, _ := net.SplitHostPort(m.listedAddr())
	c.WriteArray(len(m.Replicas))
	for _, r := range m.Replicas {
		c.writeFields(mergeFields(slices.Concat(instanceFields(r.Addr, r.Addr, r.ID, r.flagsOr("slave")), []field{
			{"info-refresh", "1000"},
			{"role-reported", "slave"},
			{"role-reported-time", "1000"},
			{"master-link-down-time", "0"},
			{"master-link-status", "ok"},
			{"master-host", host},
			{"master-port", port},
			{"slave-priority", "100"},
			{"slave-repl-offset", "0"},
			{"replica-announced", "1"},
		}), r.Fields))
	}
}

// writeSentinels writes the list of other Sentinels. A Sentinel's name is its id.
func (c *Conn) writeSentinels(m *MasterState) {
	c.WriteArray(len(m.Sentinels))
	for _, peer := range m.Sentinels {
		c.writeFields(mergeFields(slices.Concat(instanceFields(peer.ID, peer.Addr, peer.ID, peer.flagsOr("sentinel")), []field{
			{"last-hello-message", "100"},
			{"voted-leader", "?"},
			{"voted-leader-epoch", "0"},
		}), peer.Fields))
	}
}

func (p PeerState) flagsOr(kind string) string {
	if p.Flags == "" {
		return kind
	}
	return p.Flags
}
