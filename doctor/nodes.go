package doctor

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/sentinel"
)

// Node is what a node has told holdfast about itself.
type Node struct {
	Address string
	Master  string // the name of its master at the Sentinels

	Fault   string // why it cannot be asked; "" if it was
	Refused bool   // the node refuses the login

	Settings map[string]string // those that were asked for; nil if it does not permit reading them
	NoWrites string            // its reply, if it is the master and refuses all writes

	Stranger string   // the first node that refuses its masterauth; the master, if that does
	Estrange string   // that node's reply
	Unknown  []string // users of the master that could not log in here
	Unsaved  bool     // it could not write its data to disk when it last tried
	Overfull bool     // its data need more memory than its maxmemory; a replica does not heed that
	Clients  int      // that are connected to it
	Missing  []string // commands that it does not have, of those by which Sentinels promote and demote

	AuthOptional bool // its default user may run commands without a password
	ViaLoopback  bool // holdfast reaches it over loopback
}

// promotionCommands are the commands by which a Sentinel makes a node master or replica.
var promotionCommands = []string{"MULTI", "SLAVEOF", "CONFIG", "CLIENT", "EXEC"}

// polledSettings are read in addition to INFO: those that determine what a restart preserves, how the node
// logs in to its master, when it refuses writes or clients as a master, and what only local clients may do.
var polledSettings = append([]string{"save", "appendonly", "masteruser", "masterauth", "min-replicas-to-write", "maxclients", "databases", "replica-read-only", "protected-mode"}, localSettings...)

// Rounds asks all nodes in turn. It is safe for concurrent use.
type Rounds struct {
	servers         node.Servers
	logins          map[string]config.Login
	timeout         time.Duration   // for one node
	authPassthrough map[string]bool // masters with a listener that leaves the login to the nodes
	masters         func() []sentinel.MasterStats
	last            atomic.Pointer[[]Node]
}

// pollInterval is how often each node is asked.
const pollInterval = 10 * time.Second

// maxPolledReplicas is how many replicas of a master are asked, because a Sentinel can claim any
// number.
const maxPolledReplicas = 20

// NewRounds creates Rounds for the nodes of these masters. Nothing happens before Run.
func NewRounds(masters func() []sentinel.MasterStats, cfg *config.Config) *Rounds {
	p := &Rounds{
		servers: node.Servers{TLS: cfg.Redis.TLS, Key: "redis.tls", Dial: new(net.Dialer).DialContext},
		logins:  cfg.Masters(), timeout: time.Duration(cfg.Sentinel.Timeout), masters: masters,
	}
	p.authPassthrough = make(map[string]bool)
	for _, listener := range cfg.Listeners {
		p.authPassthrough[listener.Master] = p.authPassthrough[listener.Master] || !authenticatesClients(listener) && !listener.Trust
	}
	p.last.Store(new([]Node))
	return p
}

// Through makes r connect to nodes as the group does, which knows their announced names. Call it before Run.
func (p *Rounds) Through(group *sentinel.Group) *Rounds {
	p.servers = group.Nodes()
	return p
}

// Nodes returns the result of the last round.
func (p *Rounds) Nodes() []Node { return *p.last.Load() }

// Run makes rounds until ctx ends.
func (p *Rounds) Run(ctx context.Context) {
	delay := time.Second // the first masters will soon be known
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
		if p.Make(ctx); len(p.Nodes()) > 0 {
			delay = pollInterval
		}
	}
}

// Make makes one round.
func (p *Rounds) Make(ctx context.Context) {
	var nodes []Node
	for _, m := range p.masters() {
		v := m.View
		if v.Master == "" {
			continue
		}
		group := []polledNode{p.pollNode(ctx, v.Name, v.Master, v.Serving())}
		for _, replica := range m.Replicas[:min(len(m.Replicas), maxPolledReplicas)] {
			if !strings.Contains(replica.Flags, "_down") && replica.Address != v.Master { // the Sentinels already report it
				group = append(group, p.pollNode(ctx, v.Name, replica.Address, false))
			}
		}
		p.compareLogins(ctx, group)
		for _, n := range group {
			nodes = append(nodes, n.Node)
		}
	}
	if ctx.Err() == nil {
		p.last.Store(&nodes)
	}
}

// polledNode is a Node with the passwords that are only compared.
type polledNode struct {
	Node
	masterauth *config.Login     // with which it logs in to its master; nil if that is unknown
	users      map[string]string // its users, each with what a client must know to log in; nil if that is unknown
}

// pollNode asks one node; a master also for a write that would change nothing.
func (p *Rounds) pollNode(ctx context.Context, name, addr string, checkWrites bool) polledNode {
	n := polledNode{Node: Node{Address: addr, Master: name}}
	commands := [][]string{{"INFO", "memory"}, {"INFO", "persistence"}, {"INFO", "clients"}, {"ACL", "LIST"}, append([]string{"COMMAND", "INFO"}, promotionCommands...)}
	err := p.servers.Visit(ctx, addr, p.logins[name], p.timeout, func(c *node.Conn) error {
		n.ViaLoopback = isLoopbackConn(c)
		replies, err := c.AskAll(append(commands, configGetCommands(polledSettings)...)...)
		if err != nil {
			return err
		}
		info := make(map[string]string)
		if err := replies[0].Info(info); err != nil && !strings.HasPrefix(err.Error(), "NOPERM") {
			return err
		}
		_, _ = replies[1].Info(info), replies[2].Info(info)
		n.Clients, _ = strconv.Atoi(info["connected_clients"])
		n.Overfull, n.Unsaved = exceedsMaxmemory(info), info["rdb_last_bgsave_status"] == "err" || info["aof_last_write_status"] == "err"
		if aclRules, err := replies[3].Strings(); err == nil {
			n.users, n.AuthOptional = parseCredentials(aclRules), defaultUserIsOpen(aclRules)
		}
		commandInfo, _ := replies[4].List()
		for i, command := range commandInfo {
			if details, _ := command.List(); len(details) == 0 {
				n.Missing = append(n.Missing, promotionCommands[i])
			}
		}
		for _, reply := range replies[len(commands):] {
			if fields, err := reply.Fields(); err == nil {
				if n.Settings == nil {
					n.Settings = make(map[string]string)
				}
				maps.Copy(n.Settings, fields)
			}
		}
		if checkWrites {
			_, err = c.Ask("SETRANGE", "holdfast", "0", "") // late during a CLIENT PAUSE, which is no fault
			n.NoWrites = writeRefusal(err)
		}
		return nil
	})
	if err != nil {
		n.Fault = err.Error()
		if n.Refused = node.Refused(err) && (strings.HasPrefix(n.Fault, "WRONGPASS") || strings.HasPrefix(n.Fault, "NOAUTH")); n.Refused && p.logins[name] == (config.Login{}) {
			return polledNode{Node: Node{Address: addr, Master: name}} // holdfast has no login: clients have their own
		}
	}
	if n.users == nil && p.authPassthrough[name] && (err == nil || node.Refused(err)) {
		n.AuthOptional, n.ViaLoopback = p.tryWithoutLogin(ctx, addr)
	}
	if password, commandInfo := n.Settings["masterauth"]; commandInfo {
		n.masterauth = &config.Login{Username: n.Settings["masteruser"], Password: config.Secret(password)}
		delete(n.Settings, "masterauth")
	}
	return n
}

// exceedsMaxmemory reports whether INFO memory tells of more than maxmemory. A cache that deletes what is too much
// is always near it.
func exceedsMaxmemory(info map[string]string) bool {
	used, _ := strconv.ParseFloat(info["used_memory"], 64)
	maxmemory, _ := strconv.ParseFloat(info["maxmemory"], 64)
	return maxmemory > 0 && used > 1.2*maxmemory
}

// writeRefusal returns the reply of a master that refuses all writes, or "".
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

// parseCredentials returns for each user of ACL LIST whether it is on, and its passwords.
func parseCredentials(aclRules []string) map[string]string {
	users := make(map[string]string)
	for _, line := range aclRules {
		fields := strings.Fields(line) // user NAME on #HASH ~* +@all
		if len(fields) < 2 {
			continue
		}
		authRules := slices.DeleteFunc(fields[2:], func(w string) bool {
			return w != "on" && w != "off" && w != "nopass" && !strings.HasPrefix(w, "#")
		})
		slices.Sort(authRules)
		users[fields[1]] = strings.Join(authRules, " ")
	}
	return users
}

// compareLogins finds out whether the nodes of a group, of which the first is the master, can take each
// other's place: whether they accept each other's masterauth, and the same users.
func (p *Rounds) compareLogins(ctx context.Context, group []polledNode) {
	type attempt struct {
		addr  string
		login config.Login
	}
	refusals := make(map[attempt]string)
	for i := range group {
		n, master := &group[i], group[0]
		for _, other := range group {
			if n.masterauth == nil || n.Estrange != "" || other.Address == n.Address || other.Fault != "" {
				continue
			}
			q := attempt{other.Address, *n.masterauth}
			if _, known := refusals[q]; !known {
				refusals[q] = p.masterauthError(ctx, q.addr, q.login)
			}
			if n.Estrange = refusals[q]; n.Estrange != "" {
				n.Stranger = other.Address
			}
		}
		for _, user := range slices.Sorted(maps.Keys(master.users)) {
			if n.users != nil && n.users[user] != master.users[user] {
				n.Unknown = append(n.Unknown, user)
			}
		}
	}
}

// configGetCommands returns the commands that read these settings. Several settings in one command need
// Redis 7.
func configGetCommands(settings []string) (commands [][]string) {
	for _, name := range settings {
		commands = append(commands, []string{"CONFIG", "GET", name})
	}
	return commands
}

// masterauthError logs in to a node as a replica does, and returns its refusal, or "".
func (p *Rounds) masterauthError(ctx context.Context, addr string, login config.Login) string {
	err := p.servers.Visit(ctx, addr, login, p.timeout, func(c *node.Conn) error {
		if login.Username != "" || login.Password == "" {
			return nil
		}
		_, err := c.Ask("AUTH", string(login.Password)) // unlike HELLO, this is refused if the node has no password
		return err
	})
	switch {
	case err == nil || !node.Refused(err):
		return ""
	case login.Password == "":
		return "there is none"
	}
	return err.Error()
}
