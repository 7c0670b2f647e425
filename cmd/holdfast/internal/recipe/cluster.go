package recipe

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/rights"
	"holdfast/node"
)

// cluster is what the Sentinels and nodes have said about themselves.
type cluster struct {
	name      string
	sentinels []string
	downAfter time.Duration
	master    dataNode
	replicas  []dataNode

	needsLogin bool // a node refuses a client without a password
	isOpen     bool // a node serves such a client

	// Why holdfast's login cannot be used for a feature; "" if nothing says so.
	cannotAcknowledge, cannotRequest string

	warnings []string
}

// dataNode is a Redis node. What it does not tell holdfast's login comes from a Sentinel.
type dataNode struct {
	addr       string
	linked     bool   // it replicates, and holdfast can reach it
	problem    string // why holdfast cannot query it
	priority   int    // replica-priority; 0 also if it is unknown
	version    node.Version
	appendOnly string // yes, no, or "" if unknown
}

// examine queries the cluster of cfg's first listener, and changes nothing in it.
func examine(ctx context.Context, cfg *config.Config, name string) (*cluster, error) {
	c := &cluster{}
	if err := c.askSentinels(ctx, cfg, name); err != nil {
		return nil, err
	}
	if err := c.askNode(ctx, cfg, &c.master); err != nil {
		return nil, fmt.Errorf("cannot use master %s: %w", c.master.addr, err)
	}
	for i := range c.replicas {
		r := &c.replicas[i]
		if err := c.askNode(ctx, cfg, r); err != nil {
			r.linked, r.problem = false, err.Error()
		}
	}
	return c, nil
}

// askNode completes n, and checks the rights of holdfast's login on it.
func (c *cluster) askNode(ctx context.Context, cfg *config.Config, n *dataNode) error {
	servers := node.Servers{TLS: cfg.Redis.TLS, Key: "redis.tls", Dial: new(net.Dialer).DialContext}
	visit := func(login config.Login, fn func(*node.Conn) error) error {
		conn, err := servers.Connect(ctx, n.addr, login, time.Duration(cfg.Sentinel.Timeout))
		if err != nil {
			return node.StripAddrs(err)
		}
		defer conn.Close()
		return fn(conn)
	}
	err := visit(config.Login{}, func(conn *node.Conn) (err error) {
		if conn.Greeting == nil { // without HELLO, nothing has needed a login yet
			_, err = conn.Do("PING")
		}
		return err
	})
	needsLogin := node.Refused(err) && node.LoginRefused(err)
	if err != nil && !needsLogin {
		return err
	}
	c.needsLogin, c.isOpen = c.needsLogin || needsLogin, c.isOpen || !needsLogin

	login := rights.ListenerLogin(cfg, cfg.Listeners[0])
	if needsLogin && login.Password == "" {
		return nil // the configuration will ask for it
	}
	err = visit(login, func(conn *node.Conn) error {
		if err := n.read(conn); err != nil {
			return err
		}
		result := rights.Check(conn, rights.Acknowledge, rights.Request, rights.Restart)
		c.cannotAcknowledge = cmp.Or(c.cannotAcknowledge, describeRights(n.addr, result.For(confirming)))
		c.cannotRequest = cmp.Or(c.cannotRequest, describeRights(n.addr, result.For(rights.Request, rights.Restart)))
		return nil
	})
	if node.Refused(err) && node.LoginRefused(err) {
		return fmt.Errorf("it refuses holdfast's login (%w); check %s", err, rights.LoginKeys)
	}
	return err
}

// confirming is rights.Acknowledge without CONFIG, which is often renamed, and for which there are defaults.
var confirming = &rights.Feature{Rules: slices.DeleteFunc(slices.Clone(rights.Acknowledge.Rules), func(rule string) bool { return rule == "+config|get" })}

func (n *dataNode) read(conn *node.Conn) error {
	n.version = conn.Greeting.Version()
	replies, err := conn.Pipeline(append(nodeinfo.InfoCommands("server", "replication", "persistence"), nodeinfo.ConfigCommands("slave-priority")...)...)
	if err != nil {
		return err
	}
	fields := make(map[string]string)
	for _, reply := range replies[:3] {
		if err := reply.Info(fields); node.Refused(err) {
			return nil // reported as a missing right
		} else if err != nil {
			return err
		}
	}
	info := nodeinfo.Parse(fields)
	n.version, n.linked, n.priority = info.Version, info.LinkUp, info.Priority
	n.appendOnly = map[string]string{"0": "no", "1": "yes"}[fields["aof_enabled"]]
	if settings, err := nodeinfo.ReadConfig(replies[3]); err == nil && !info.HasPriority { // a master has none in INFO
		n.priority, _ = strconv.Atoi(settings["slave-priority"])
	}
	return nil
}

// describeRights says why a feature cannot be used on a server. It returns "" if it can.
func describeRights(server string, r rights.Result) string {
	absent := slices.DeleteFunc(slices.Clone(r.Absent), func(rule string) bool { // holdfast does without these
		return rights.NeedsRedis7(rule) || rule == "+config|rewrite"
	})
	switch {
	case len(r.Missing) > 0:
		return fmt.Sprintf("holdfast's user lacks %s on %s", strings.Join(r.Missing, " "), server)
	case len(absent) > 0:
		return fmt.Sprintf("the commands of %s are renamed or missing on %s", strings.Join(absent, " "), server)
	case len(r.Unknown) > 0:
		return fmt.Sprintf("holdfast cannot check that its user has %s on %s", strings.Join(r.Unknown, " "), server)
	}
	return ""
}

// candidates returns the replicas that could confirm a write and take over.
func (c *cluster) candidates() []dataNode {
	return slices.DeleteFunc(slices.Clone(c.replicas), func(r dataNode) bool {
		return !r.linked || r.priority == 0 || r.version.Lacks(c.master.version)
	})
}

// prioritiesDiffer reports whether Sentinel may, now or after a failover, prefer a replica that has less data.
func (c *cluster) prioritiesDiffer() bool {
	seen := make(map[int]bool)
	for _, n := range append([]dataNode{c.master}, c.replicas...) {
		if n.priority != 0 {
			seen[n.priority] = true
		}
	}
	return len(seen) > 1
}
