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

	Open  bool // its default user may run commands without a password
	Local bool // holdfast reaches it over loopback
}

// promoting are the commands by which a Sentinel makes a node master or replica.
var promoting = []string{"MULTI", "SLAVEOF", "CONFIG", "CLIENT", "EXEC"}

// settings are read in addition to INFO: those that determine what a restart preserves, how the node
// logs in to its master, when it refuses writes or clients as a master, and what only local clients may do.
var settings = append([]string{"save", "appendonly", "masteruser", "masterauth", "min-replicas-to-write", "maxclients", "databases", "replica-read-only", "protected-mode"}, localSettings...)

// Rounds asks all nodes in turn. It is safe for concurrent use.
type Rounds struct {
	nodes   node.Servers
	logins  map[string]config.Login
	limit   time.Duration   // for one node
	passing map[string]bool // masters with a listener that leaves the login to the nodes
	masters func() []sentinel.MasterStats
	last    atomic.Pointer[[]Node]
}

// roundEvery is how often each node is asked.
const roundEvery = 10 * time.Second

// mostNodes is how many replicas of a master are asked, because a Sentinel can claim any
// number.
const mostNodes = 20

// NewRounds creates Rounds for the nodes of these masters. Nothing happens before Run.
func NewRounds(masters func() []sentinel.MasterStats, cfg *config.Config) *Rounds {
	r := &Rounds{
		nodes:  node.Servers{TLS: cfg.Redis.TLS, Key: "redis.tls", Dial: new(net.Dialer).DialContext},
		logins: cfg.Masters(), limit: time.Duration(cfg.Sentinel.Timeout), masters: masters,
	}
	r.passing = make(map[string]bool)
	for _, on := range cfg.Listeners {
		r.passing[on.Master] = r.passing[on.Master] || !checksClients(on) && !on.Trust
	}
	r.last.Store(new([]Node))
	return r
}

// Through makes r connect to nodes as the group does, which knows their announced names. Call it before Run.
func (r *Rounds) Through(group *sentinel.Group) *Rounds {
	r.nodes = group.Nodes()
	return r
}

// Nodes returns the result of the last round.
func (r *Rounds) Nodes() []Node { return *r.last.Load() }

// Run makes rounds until ctx ends.
func (r *Rounds) Run(ctx context.Context) {
	pause := time.Second // the first masters will soon be known
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if r.Make(ctx); len(r.Nodes()) > 0 {
			pause = roundEvery
		}
	}
}

// Make makes one round.
func (r *Rounds) Make(ctx context.Context) {
	var all []Node
	for _, m := range r.masters() {
		v := m.View
		if v.Master == "" {
			continue
		}
		group := []asked{r.ask(ctx, v.Name, v.Master, v.Serving())}
		for _, replica := range m.Replicas[:min(len(m.Replicas), mostNodes)] {
			if !strings.Contains(replica.Flags, "_down") && replica.Address != v.Master { // the Sentinels already report it
				group = append(group, r.ask(ctx, v.Name, replica.Address, false))
			}
		}
		r.compare(ctx, group)
		for _, n := range group {
			all = append(all, n.Node)
		}
	}
	if ctx.Err() == nil {
		r.last.Store(&all)
	}
}

// asked is a Node with the passwords that are only compared.
type asked struct {
	Node
	link  *config.Login     // with which it logs in to its master; nil if that is unknown
	users map[string]string // its users, each with what a client must know to log in; nil if that is unknown
}

// ask asks one node; a master also for a write that would change nothing.
func (r *Rounds) ask(ctx context.Context, name, addr string, serves bool) asked {
	n := asked{Node: Node{Address: addr, Master: name}}
	commands := [][]string{{"INFO", "memory"}, {"INFO", "persistence"}, {"INFO", "clients"}, {"ACL", "LIST"}, append([]string{"COMMAND", "INFO"}, promoting...)}
	err := r.nodes.Visit(ctx, addr, r.logins[name], r.limit, func(c *node.Conn) error {
		n.Local = overLoopback(c)
		replies, err := c.AskAll(append(commands, reads(settings)...)...)
		if err != nil {
			return err
		}
		info := make(map[string]string)
		if err := replies[0].Info(info); err != nil && !strings.HasPrefix(err.Error(), "NOPERM") {
			return err
		}
		_, _ = replies[1].Info(info), replies[2].Info(info)
		n.Clients, _ = strconv.Atoi(info["connected_clients"])
		n.Overfull, n.Unsaved = overfull(info), info["rdb_last_bgsave_status"] == "err" || info["aof_last_write_status"] == "err"
		if list, err := replies[3].Strings(); err == nil {
			n.users, n.Open = credentials(list), defaultIsOpen(list)
		}
		known, _ := replies[4].List()
		for i, command := range known {
			if about, _ := command.List(); len(about) == 0 {
				n.Missing = append(n.Missing, promoting[i])
			}
		}
		for _, reply := range replies[len(commands):] {
			if said, err := reply.Fields(); err == nil {
				if n.Settings == nil {
					n.Settings = make(map[string]string)
				}
				maps.Copy(n.Settings, said)
			}
		}
		if serves {
			_, err = c.Ask("SETRANGE", "holdfast", "0", "") // late during a CLIENT PAUSE, which is no fault
			n.NoWrites = unwilling(err)
		}
		return nil
	})
	if err != nil {
		n.Fault = err.Error()
		if n.Refused = node.Refused(err) && (strings.HasPrefix(n.Fault, "WRONGPASS") || strings.HasPrefix(n.Fault, "NOAUTH")); n.Refused && r.logins[name] == (config.Login{}) {
			return asked{Node: Node{Address: addr, Master: name}} // holdfast has no login: clients have their own
		}
	}
	if n.users == nil && r.passing[name] && (err == nil || node.Refused(err)) {
		n.Open, n.Local = r.tryWithoutLogin(ctx, addr)
	}
	if password, known := n.Settings["masterauth"]; known {
		n.link = &config.Login{Username: n.Settings["masteruser"], Password: config.Secret(password)}
		delete(n.Settings, "masterauth")
	}
	return n
}

// overfull reports whether INFO memory tells of more than maxmemory. A cache that deletes what is too much
// is always near it.
func overfull(info map[string]string) bool {
	used, _ := strconv.ParseFloat(info["used_memory"], 64)
	most, _ := strconv.ParseFloat(info["maxmemory"], 64)
	return most > 0 && used > 1.2*most
}

// unwilling returns the reply of a master that refuses all writes, or "".
func unwilling(err error) string {
	if err != nil {
		for _, code := range []string{"NOREPLICAS", "MISCONF", "OOM"} {
			if strings.HasPrefix(err.Error(), code+" ") {
				return err.Error()
			}
		}
	}
	return ""
}

// credentials returns for each user of ACL LIST whether it is on, and its passwords.
func credentials(list []string) map[string]string {
	users := make(map[string]string)
	for _, line := range list {
		words := strings.Fields(line) // user NAME on #HASH ~* +@all
		if len(words) < 2 {
			continue
		}
		proofs := slices.DeleteFunc(words[2:], func(w string) bool {
			return w != "on" && w != "off" && w != "nopass" && !strings.HasPrefix(w, "#")
		})
		slices.Sort(proofs)
		users[words[1]] = strings.Join(proofs, " ")
	}
	return users
}

// compare finds out whether the nodes of a group, of which the first is the master, can take each
// other's place: whether they accept each other's masterauth, and the same users.
func (r *Rounds) compare(ctx context.Context, group []asked) {
	type question struct {
		addr string
		link config.Login
	}
	said := make(map[question]string)
	for i := range group {
		n, master := &group[i], group[0]
		for _, other := range group {
			if n.link == nil || n.Estrange != "" || other.Address == n.Address || other.Fault != "" {
				continue
			}
			q := question{other.Address, *n.link}
			if _, known := said[q]; !known {
				said[q] = r.refusal(ctx, q.addr, q.link)
			}
			if n.Estrange = said[q]; n.Estrange != "" {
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

// reads returns the commands that read these settings. Several settings in one command need
// Redis 7.
func reads(settings []string) (commands [][]string) {
	for _, name := range settings {
		commands = append(commands, []string{"CONFIG", "GET", name})
	}
	return commands
}

// refusal logs in to a node as a replica does, and returns its refusal, or "".
func (r *Rounds) refusal(ctx context.Context, addr string, link config.Login) string {
	err := r.nodes.Visit(ctx, addr, link, r.limit, func(c *node.Conn) error {
		if link.Username != "" || link.Password == "" {
			return nil
		}
		_, err := c.Ask("AUTH", string(link.Password)) // unlike HELLO, this is refused if the node has no password
		return err
	})
	switch {
	case err == nil || !node.Refused(err):
		return ""
	case link.Password == "":
		return "there is none"
	}
	return err.Error()
}
