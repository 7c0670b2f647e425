package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/borrowed"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/rights"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// prober queries and changes the roles of nodes.
type prober struct {
	nodes   node.Servers
	login   config.Login
	timeout time.Duration

	borrowed *borrowed.Access
}

// probeSections are the sections of INFO that a probe reads.
var probeSections = []string{"server", "replication", "persistence", "keyspace", "commandstats"}

// withConn connects to a node and calls do, all within the timeout.
func (p prober) withConn(ctx context.Context, addr string, do func(*node.Conn) error) error {
	return p.nodes.WithConn(ctx, addr, p.login, p.timeout, do)
}

// probe queries the role of a node on a new connection, using HELLO with the login and then INFO.
// Each attempt is bounded by the timeout.
func (p prober) probe(ctx context.Context, addr string) machine.Probe {
	result := machine.Probe{Addr: addr, StartedAt: time.Now(), Info: nodeinfo.Info{Keys: -1}}
	err := p.queryRole(ctx, &result)
	if node.IsConnClosed(err) && node.Hint(err) != "" {
		err = p.queryRole(ctx, &result) // retry to distinguish a TLS misconfiguration from a node that was just killed
	}
	switch {
	case result.Status != machine.StatusUnprobed:
	case node.Refused(err):
		result.Status, result.Reason = machine.StatusRoleUnknown, fmt.Sprintf("%s replied with an error instead of its role: %v", addr, err)
		switch {
		case !node.LoginRefused(err):
		case p.login == (config.Login{}):
			result.Status, result.Reason = machine.StatusAuthRequired, addr+" requires a login, but holdfast has none (set redis.password or HOLDFAST_REDIS_PASSWORD)"
		default:
			// Until the password file is updated, the clients' own logins verify the role, as if
			// holdfast had no login.
			result.LoginRefused = true
			result.Status, result.Reason = machine.StatusAuthRequired, fmt.Sprintf("%s refuses holdfast's own login (%s): %v", addr, rights.LoginKeys, err)
		}
	case node.IsUnreachable(err) || ctx.Err() != nil:
		result.Status, result.Reason = machine.StatusTimeout, fmt.Sprintf("%s did not reply within %v%s", addr, p.timeout, node.Hint(err))
	case node.IsTLSFailure(err):
		result.Status, result.Reason = machine.StatusRoleUnknown, fmt.Sprintf("%s accepts connections, but its role cannot be queried: %v", addr, err)
	case node.IsConnClosed(err):
		result.Status, result.Reason = machine.StatusConnFailed, fmt.Sprintf("%s is unreachable: %v", addr, err)
		result.ConnRefused = errors.Is(err, syscall.ECONNREFUSED)
	default:
		result.Status, result.Reason = machine.StatusRoleUnknown, fmt.Sprintf("cannot query the role of %s: %v", addr, err)
	}
	result.FinishedAt = time.Now()
	return result
}

// queryRole connects to the node and fills in result.
func (p prober) queryRole(ctx context.Context, result *machine.Probe) error {
	return p.withConn(ctx, result.Addr, func(c *node.Conn) error {
		info, err := nodeinfo.Query(c, probeSections...)
		if err != nil && !node.Refused(err) {
			return err
		}
		role := c.Greeting.Role()
		if role == "" && info.Role == "" {
			return cmp.Or(err, errors.New("the reply contains no role"))
		}
		result.Greeting, result.Busy = c.Greeting, err != nil && strings.HasPrefix(err.Error(), "BUSY")
		result.InfoRefused = err != nil && !result.Busy && (info.Role == "" || info.RunID == "")
		if role == "master" && info.Role == "" && !result.Busy {
			reply, _ := c.Do("ROLE")
			if master, ok := nodeinfo.ReadMasterRole(reply); ok {
				info.Links, result.LinksFromRole = slices.Collect(master.Links()), true
			}
		}
		info.Version = cmp.Or(info.Version, c.Greeting.Version())
		result.SetInfo(role, info)
		return nil
	})
}

// queryInfo reads sections of INFO on a new connection. After an error, nothing is known of the node.
func (p prober) queryInfo(ctx context.Context, addr string, sections ...string) (machine.Probe, error) {
	result := machine.Probe{Addr: addr, StartedAt: time.Now(), Info: nodeinfo.Parse(nil)}
	err := p.withConn(ctx, addr, func(c *node.Conn) error {
		info, err := nodeinfo.Query(c, sections...)
		if err == nil {
			result.Info = info
		}
		return err
	})
	return result, err
}

// queryReplication queries a node's role and offset. Unlike probe, it requires INFO.
func (p prober) queryReplication(ctx context.Context, addr string) (machine.Probe, error) {
	result, err := p.queryInfo(ctx, addr, "server", "replication", "stats")
	if err == nil && !result.HasOffset {
		err = errors.New("the reply contains no replication offset")
	}
	if err != nil {
		return machine.Probe{}, fmt.Errorf("query %s: %w", addr, err)
	}
	return result, nil
}

// queryMinReplicas returns a master's min-replicas-to-write, given that it is set. It assumes 1 if
// the master does not tell.
func (p prober) queryMinReplicas(ctx context.Context, addr string) (n int) {
	err := p.withConn(ctx, addr, func(c *node.Conn) error {
		value, err := nodeinfo.ConfigGet(c, nameOn(c, minReplicasSetting))
		n, _ = strconv.Atoi(value)
		return err
	})
	if err != nil && !node.Refused(err) && !errors.Is(err, nodeinfo.ErrNoSetting) {
		return 0 // the next probe asks again
	}
	return max(n, 1)
}

// querySettings returns nil if the node does not reply. What it refuses to tell stays unknown.
func (p prober) querySettings(ctx context.Context, addr string) (s *machine.Settings) {
	_ = p.withConn(ctx, addr, func(c *node.Conn) error {
		priorityName, hostName := nameOn(c, prioritySetting), nameOn(c, "replica-announce-ip")
		replies, err := c.Pipeline(nodeinfo.ConfigCommands(priorityName, hostName)...)
		if err != nil {
			return err
		}
		values, _ := nodeinfo.ReadConfig(replies...)
		priority, err := strconv.Atoi(values[priorityName])
		s = &machine.Settings{Priority: priority, HasPriority: err == nil, Host: values[hostName]}
		return nil
	})
	return s
}
