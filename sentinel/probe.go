package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/node"
)

// maxAttachedLag is how old a replica's last acknowledgement may be for it to count as attached.
// Replicas acknowledge every second; the master itself notices a lost one only after
// repl-timeout, a minute.
const maxAttachedLag = 3 * time.Second

// maxResponsiveLag is the same limit for a replica without delay. Redis reports the age in whole seconds,
// as the difference of two clocks: a replica that acknowledges every second shows 0 or 1, or
// briefly 2 if it is a little late.
const maxResponsiveLag = time.Second

// prober asks nodes for their role, and changes it.
type prober struct {
	nodes   node.Servers
	login   config.Login
	timeout time.Duration
}

// withConn holds one conversation with a node, within the timeout.
func (p prober) withConn(ctx context.Context, addr string, do func(*node.Conn) error) error {
	return p.nodes.Visit(ctx, addr, p.login, p.timeout, do)
}

// probe probes the role of one node on a new connection: HELLO with the login, and INFO. It takes
// at most the timeout.
func (p prober) probe(ctx context.Context, addr string) probeResult {
	out := probeResult{addr: addr, startedAt: time.Now(), keys: -1}
	err := p.queryRole(ctx, &out)
	if node.Gone(err) && node.Hint(err) != "" {
		err = p.queryRole(ctx, &out) // either TLS is configured wrongly, or the node was just killed and now refuses connections
	}
	switch {
	case out.status != statusUnprobed:
	case node.Refused(err):
		out.status, out.reason = statusRoleUnknown, fmt.Sprintf("%s answers, but does not tell its role: %v", addr, err)
		switch {
		case !node.LoginRefused(err):
		case p.login == (config.Login{}):
			out.status, out.reason = statusAuthRequired, addr+" requires a login, and holdfast has none"
		default:
			// Until the file has another password, the clients' own logins prove the role, as if
			// holdfast had no login.
			out.loginRefused = true
			out.status, out.reason = statusAuthRequired, fmt.Sprintf("%s refuses holdfast's own login (redis.username, redis.password): %v", addr, err)
		}
	case node.Silent(err) || ctx.Err() != nil:
		out.status, out.reason = statusTimeout, fmt.Sprintf("%s does not answer within %v%s", addr, p.timeout, node.Hint(err))
	case node.Unagreed(err):
		out.status, out.reason = statusRoleUnknown, fmt.Sprintf("%s accepts connections, but cannot be asked: %v", addr, err)
	case node.Gone(err):
		out.status, out.reason = statusConnFailed, fmt.Sprintf("%s does not answer: %v", addr, err)
	default:
		out.status, out.reason = statusRoleUnknown, fmt.Sprintf("%s cannot be asked: %v", addr, err)
	}
	out.finishedAt = time.Now()
	return out
}

// queryRole fills in the proof, or returns why that was not possible.
func (p prober) queryRole(ctx context.Context, out *probeResult) error {
	return p.withConn(ctx, out.addr, func(c *node.Conn) error {
		replies, err := c.AskAll( // several sections in one command need Redis 7
			[]string{"INFO", "server"}, []string{"INFO", "replication"}, []string{"INFO", "persistence"}, []string{"INFO", "keyspace"})
		if err != nil {
			return err
		}
		info := make(map[string]string)
		for _, reply := range replies {
			replyErr := reply.Info(info)
			if err = cmp.Or(err, replyErr); replyErr != nil && !node.Refused(replyErr) {
				return replyErr
			}
		}
		role := c.Greeting.Role()
		if role == "" && info["role"] == "" {
			return cmp.Or(err, errors.New("the reply contains no role"))
		}
		out.parseInfo(role, info)
		return nil
	})
}

// parseInfo evaluates the answers. The role is in the reply to HELLO, which every user gets, and in
// INFO, which every version has. If they differ, the role was just changing.
func (p *probeResult) parseInfo(role string, info map[string]string) {
	p.runID = info["run_id"]
	p.offset, _ = strconv.ParseInt(info["master_repl_offset"], 10, 64)
	p.history, p.replicas = parseReplHistory(info), parseConnectedReplicas(info)
	p.data = parseDataset(info)
	for _, r := range p.replicas {
		p.ackedOffset = max(p.ackedOffset, r.offset)
	}
	p.attached, p.responsive = countAttached(p.replicas, maxAttachedLag), countAttached(p.replicas, maxResponsiveLag)
	if _, ok := info["loading"]; ok {
		p.keys = countKeys(info)
	}
	switch {
	case cmp.Or(role, "master") != "master" || cmp.Or(info["role"], "master") != "master":
		p.status, p.reason = statusReplica, fmt.Sprintf("%s says role:%s", p.addr, cmp.Or(info["role"], role))
		p.masterAddr = net.JoinHostPort(info["master_host"], info["master_port"])
		if info["master_host"] != "" {
			p.reason += " and follows " + p.masterAddr // the Sentinels may monitor a replica by mistake
		}
	case info["loading"] == "1":
		p.status, p.reason = statusLoading, p.addr+" is loading its data set"
	default:
		p.status, p.reason = statusMaster, p.addr+" says role:master"
	}
}

// countKeys returns the number of keys in all databases, from INFO keyspace: db0:keys=4,expires=0.
// Empty databases are not listed.
func countKeys(info map[string]string) int64 {
	var sum int64
	for field, value := range info {
		if !strings.HasPrefix(field, "db") || !strings.HasPrefix(value, "keys=") {
			continue
		}
		count, _, _ := strings.Cut(strings.TrimPrefix(value, "keys="), ",")
		if n, err := strconv.ParseInt(count, 10, 64); err == nil && n <= math.MaxInt64-sum {
			sum += n
		}
	}
	return sum
}
