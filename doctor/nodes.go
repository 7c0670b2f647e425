package doctor

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/replicalimit"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel"
)

// Node is the result of polling one Redis node.
type Node struct {
	Address string
	Master  string // the name under which the Sentinels monitor its master

	Fault   string // why the poll failed; "" on success
	Refused bool   // the node rejected holdfast's login

	Settings map[string]string // polled CONFIG values; nil if CONFIG GET is not permitted
	NoWrites string            // the error reply of a master that refuses all writes

	PingError    string // the reply to PING of a node that cannot save; Sentinels consider such a node down
	NoConfigFile bool   // the node was started without a configuration file, so CONFIG REWRITE fails

	Stranger string   // address of the first node, starting with the master, that rejects this node's masterauth; "" if none does
	Estrange string   // why the node at Stranger rejects that login; "" if no node does
	Unknown  []string // users that only this node or only the master has, or whose rules differ
	Unsaved  bool     // the last write to disk failed
	Overfull bool     // the data set exceeds maxmemory, which a replica ignores
	Clients  int      // number of connected clients
	Missing  []string // commands that Sentinel needs for promotion and demotion, and that the node lacks

	EvictsByUse string // its maxmemory-policy if that is LRU or LFU and it has a maxmemory; "" otherwise

	AuthOptional bool // the default user may run commands without a password
	ViaLoopback  bool // holdfast connects to the node over loopback

	Loading bool         // it is loading a data set, from its own disk or from its master
	Role    string       // master or slave; "" if unknown
	Version node.Version // zero if unknown
	Modules []string     // names of the loaded modules, sorted; nil if unknown

	copies         fullCopies
	ackRefusals    []ackRefusal
	timedOut       bool     // the poll got no reply in time
	renamed        []string // those of Missing that may exist under another name
	unrestricted   []string // users that are known to be allowed to promote it
	noneRestricted bool     // all users are among them
	skipped        skippedChecks
}

// polledSettings are read with CONFIG GET. They determine what survives a restart, how the node
// logs in to its master, when it would refuse writes or clients as a master, what only local
// clients may do, and what clients would notice after a failover.
var polledSettings = slices.Concat([]string{"save", "appendonly", "masteruser", "masterauth", "min-replicas-to-write", "maxclients", "databases", "replica-read-only", "protected-mode"}, localSettings, syncDelaySettings, comparedSettings())

// NodePoller polls all Redis nodes, one at a time. It is safe for concurrent use.
type NodePoller struct {
	servers         node.Servers
	logins          map[string]config.Login
	timeout         time.Duration         // per node
	authPassthrough map[string]bool       // masters with a listener that leaves authentication to Redis
	ackChecks       map[string][]ackCheck // by master
	masters         func() []sentinel.MasterStats
	last            atomic.Pointer[[]Node]

	group *sentinel.Group // set by UseDialerOf
}

// NewNodePoller creates a poller for the given masters and their replicas. It does not connect
// until Run or Poll is called.
func NewNodePoller(masters func() []sentinel.MasterStats, cfg *config.Config) *NodePoller {
	p := &NodePoller{
		servers: node.Servers{TLS: cfg.Redis.TLS, Key: "redis.tls", Dial: new(net.Dialer).DialContext},
		logins:  cfg.Masters(), timeout: time.Duration(cfg.Sentinel.Timeout), masters: masters, ackChecks: ackChecksOf(cfg),
	}
	p.authPassthrough = make(map[string]bool)
	for _, listener := range cfg.Listeners {
		if listener.Role != config.RoleSentinel && !authenticatesClients(listener) && !listener.Trust {
			p.authPassthrough[listener.Master] = true
		}
	}
	p.last.Store(new([]Node))
	return p
}

// UseDialerOf makes p connect to nodes the way group does, which knows the names that they
// announce, and makes each poll update the certificates in the Stats of group. It must be called
// before Run.
func (p *NodePoller) UseDialerOf(group *sentinel.Group) *NodePoller {
	p.servers, p.group = group.Nodes(), group
	return p
}

// Nodes returns the results of the last poll.
func (p *NodePoller) Nodes() []Node { return *p.last.Load() }

// Poll polls every node once.
func (p *NodePoller) Poll(ctx context.Context) {
	if p.group != nil {
		p.group.InspectCertificates(ctx)
	}
	var nodes []Node
	for _, m := range p.masters() {
		v := m.View
		if v.Master == "" {
			continue
		}
		polled := []polledNode{p.pollNode(ctx, v.Name, v.Master, v.Serving() || m.Abandoned.Times > 0)}
		for _, replica := range replicalimit.First(m.Replicas) {
			// A replica that is down but connected may be running and answer with an error.
			if gone := flagsOf(replica).Down && flagsOf(replica).Disconnected; !gone && replica.Address != v.Master {
				polled = append(polled, p.pollNode(ctx, v.Name, replica.Address, false))
			}
		}
		p.compareLogins(ctx, polled)
		p.countFullCopies(m, polled)
		for _, n := range polled {
			n.ackRefusals = p.pollAckRights(ctx, n.Node, v.Serving())
			nodes = append(nodes, n.Node)
		}
		nodes = append(nodes, p.pollUnlistedOldMaster(ctx, m, polled[0])...)
	}
	if ctx.Err() == nil {
		p.last.Store(&nodes)
	}
}

// polledNode is a Node plus credentials, which are compared but never published.
type polledNode struct {
	Node
	masterauth *config.Login      // the login it uses for its master; nil if unknown
	users      map[string]aclUser // nil if unknown
	info       nodeinfo.Info
}

// pollNode queries one node. If checkWrites is set, it also tries a write that changes nothing.
func (p *NodePoller) pollNode(ctx context.Context, name, addr string, checkWrites bool) polledNode {
	n := polledNode{Node: Node{Address: addr, Master: name}}
	err := p.servers.WithConn(ctx, addr, p.logins[name], p.timeout, func(c *node.Conn) error {
		n.ViaLoopback = isLoopbackConn(c)
		if err := n.query(c); err != nil {
			return err
		}
		_, err := c.Do("PING")
		if n.PingError = writeRefusal(err); n.PingError == "" {
			n.skip(aboutPing, "PING", err)
		}
		if checkWrites {
			_, err = c.Do("SETRANGE", "holdfast", "0", "") // may time out during CLIENT PAUSE, which is not a fault
			// Redis checks the key's type only once it has accepted the write.
			if n.NoWrites = writeRefusal(err); n.NoWrites == "" && err != nil && !strings.HasPrefix(err.Error(), "WRONGTYPE") {
				n.skip(aboutWrites, `SETRANGE holdfast 0 ""`, err)
			}
		}
		return nil
	})
	if err != nil {
		n.Fault, n.timedOut = err.Error(), node.IsUnreachable(err)
		if n.Refused = node.Refused(err) && node.LoginRefused(err); n.Refused && p.logins[name] == (config.Login{}) {
			n = polledNode{Node: Node{Address: addr, Master: name}} // holdfast has no login; clients authenticate themselves
			n.skipped.add(n.Node, aboutEverything, "", causeNoLogin)
			return n
		}
		n.skip(aboutEverything, "INFO", err)
	}
	if n.users == nil && p.authPassthrough[name] && (err == nil || node.Refused(err)) {
		n.AuthOptional, n.ViaLoopback = p.tryWithoutLogin(ctx, addr)
	}
	if login, ok := rights.ReplicaLogin(n.Settings); ok {
		n.masterauth = &login
		delete(n.Settings, "masterauth")
	}
	return n
}

// skip records a check whose command has failed, if err is not nil.
func (n *Node) skip(about, command string, err error) { n.skipped.addError(*n, about, command, err) }

// query reads the node's state, settings, users and commands. What holdfast's login may not read
// stays unknown, and is recorded as skipped.
func (n *polledNode) query(c *node.Conn) error {
	others := append(nodeinfo.InfoCommands("modules"), []string{"ACL", "LIST"}, append([]string{"COMMAND", "INFO"}, promotionCommands...))
	sections := nodeinfo.InfoCommands("memory", "persistence", "clients", "server", "replication", "stats")
	replies, err := c.Pipeline(slices.Concat(others, sections, nodeinfo.ConfigCommands(polledSettings...))...)
	if err != nil {
		return err
	}
	modules, users, commands, replies := replies[0], replies[1], replies[2], replies[len(others):]
	info, err := nodeinfo.Read(replies[:len(sections)]...)
	if err != nil && !strings.HasPrefix(err.Error(), "NOPERM") {
		return err
	}
	n.skip(aboutState, "INFO", err)
	n.info, n.Role, n.Loading, n.Version = info, info.Role, info.Loading, cmp.Or(info.Version, c.Greeting.Version())
	r := info.Resources
	n.Clients, n.Unsaved, n.NoConfigFile = r.Clients, r.SaveFailed, r.NoConfigFile
	n.Overfull, n.EvictsByUse = exceedsMaxmemory(r), evictionByUse(r)
	n.Modules = nodeinfo.ReadModules(modules)
	n.skip(aboutModules, "INFO", modules.Err())
	n.Settings, err = nodeinfo.ReadConfig(replies[len(sections):]...)
	n.skip(aboutSettings, "CONFIG GET", err)
	if aclRules, err := users.Strings(); err == nil {
		n.users, n.AuthOptional, n.unrestricted = parseUsers(aclRules, n.Version), defaultUserIsOpen(aclRules), unrestrictedUsers(aclRules, n.Version)
		n.noneRestricted = len(n.unrestricted) == len(aclRules)
	} else if !n.predatesACL() {
		n.skip(aboutUsers, "ACL LIST", err)
	}
	commandInfo, err := commands.List()
	n.skip(aboutPromotion, "COMMAND INFO", err)
	for i, command := range commandInfo {
		if details, _ := command.List(); len(details) == 0 && len(commandInfo) == len(promotionCommands) {
			n.Missing = append(n.Missing, promotionCommands[i])
		}
	}
	if len(n.Missing) > 0 {
		n.renamed = findRenamed(c, n.Missing)
	}
	return nil
}

// exceedsMaxmemory reports whether INFO memory shows usage well above maxmemory. The margin is
// needed because a cache that evicts keys is always near the limit.
func exceedsMaxmemory(r nodeinfo.Resources) bool {
	return r.MaxMemory > 0 && float64(r.UsedMemory) > 1.2*float64(r.MaxMemory)
}

// writeRefusal returns the text of err if it means that the master refuses all writes, or "".
func writeRefusal(err error) string {
	if err != nil {
		for _, code := range []string{"NOREPLICAS", "MISCONF", "OOM"} {
			if strings.HasPrefix(err.Error(), code+" ") {
				return err.Error()
			}
		}
	}
	return ""
}

// compareLogins checks that the nodes in group accept each other's masterauth and have the master's
// users, so that they can swap roles. The master is group[0].
func (p *NodePoller) compareLogins(ctx context.Context, nodes []polledNode) {
	type attempt struct {
		addr  string
		login config.Login
	}
	refusals := make(map[attempt]error)
	for i := range nodes {
		n, master := &nodes[i], nodes[0]
		for _, other := range nodes {
			if n.masterauth == nil || n.Estrange != "" || other.Address == n.Address || other.Fault != "" {
				continue
			}
			key := attempt{other.Address, *n.masterauth}
			if _, known := refusals[key]; !known {
				refusals[key] = rights.CheckReplicaLogin(ctx, p.servers, key.addr, key.login, p.timeout)
			}
			if err := refusals[key]; node.Refused(err) {
				n.Estrange, n.Stranger = err.Error(), other.Address
			} else {
				n.skip(aboutMasterauth, "AUTH", err)
			}
		}
		n.Unknown = differingUsers(*n, master)
		if n.users != nil && master.users != nil && versionsDiffer(n.Node, master.Node) {
			n.skipped.add(n.Node, aboutUserRights, "", causeVersions)
		}
	}
}
