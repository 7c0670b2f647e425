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

// lagging is how old a replica's last acknowledgement may be for it to count as attached.
// Replicas acknowledge every second; the master itself notices a lost one only after
// repl-timeout, a minute.
const lagging = 3 * time.Second

// prompt is the same limit for a replica without delay. Redis reports the age in whole seconds,
// as the difference of two clocks: a replica that acknowledges every second shows 0 or 1, or
// briefly 2 if it is a little late.
const prompt = time.Second

// prober asks nodes for their role, and changes it.
type prober struct {
	nodes   node.Servers
	login   config.Login
	timeout time.Duration
}

// visit holds one conversation with a node, within the timeout.
func (p prober) visit(ctx context.Context, addr string, do func(*node.Conn) error) error {
	return p.nodes.Visit(ctx, addr, p.login, p.timeout, do)
}

// ask probes the role of one node on a new connection: HELLO with the login, and INFO. It takes
// at most the timeout.
func (p prober) ask(ctx context.Context, addr string) proof {
	out := proof{addr: addr, asked: time.Now(), keys: -1}
	err := p.interview(ctx, &out)
	if node.Gone(err) && node.Hint(err) != "" {
		err = p.interview(ctx, &out) // either TLS is configured wrongly, or the node was just killed and now refuses connections
	}
	switch {
	case out.verdict != unasked:
	case node.Refused(err):
		out.verdict, out.why = isMute, fmt.Sprintf("%s answers, but does not tell its role: %v", addr, err)
		switch {
		case !node.LoginRefused(err):
		case p.login == (config.Login{}):
			out.verdict, out.why = isLocked, addr+" requires a login, and holdfast has none"
		default:
			// Until the file has another password, the clients' own logins prove the role, as if
			// holdfast had no login.
			out.refused = true
			out.verdict, out.why = isLocked, fmt.Sprintf("%s refuses holdfast's own login (redis.username, redis.password): %v", addr, err)
		}
	case node.Silent(err) || ctx.Err() != nil:
		out.verdict, out.why = isSilent, fmt.Sprintf("%s does not answer within %v%s", addr, p.timeout, node.Hint(err))
	case node.Unagreed(err):
		out.verdict, out.why = isMute, fmt.Sprintf("%s accepts connections, but cannot be asked: %v", addr, err)
	case node.Gone(err):
		out.verdict, out.why = isGone, fmt.Sprintf("%s does not answer: %v", addr, err)
	default:
		out.verdict, out.why = isMute, fmt.Sprintf("%s cannot be asked: %v", addr, err)
	}
	out.heard = time.Now()
	return out
}

// interview fills in the proof, or returns why that was not possible.
func (p prober) interview(ctx context.Context, out *proof) error {
	return p.visit(ctx, out.addr, func(c *node.Conn) error {
		replies, err := c.AskAll( // several sections in one command need Redis 7
			[]string{"INFO", "server"}, []string{"INFO", "replication"}, []string{"INFO", "persistence"}, []string{"INFO", "keyspace"})
		if err != nil {
			return err
		}
		info := make(map[string]string)
		for _, reply := range replies {
			no := reply.Info(info)
			if err = cmp.Or(err, no); no != nil && !node.Refused(no) {
				return no
			}
		}
		role := c.Greeting.Role()
		if role == "" && info["role"] == "" {
			return cmp.Or(err, errors.New("the reply contains no role"))
		}
		out.read(role, info)
		return nil
	})
}

// read evaluates the answers. The role is in the reply to HELLO, which every user gets, and in
// INFO, which every version has. If they differ, the role was just changing.
func (p *proof) read(role string, info map[string]string) {
	p.runID = info["run_id"]
	p.offset, _ = strconv.ParseInt(info["master_repl_offset"], 10, 64)
	p.history, p.replicas = readHistory(info), readFed(info)
	p.data = readDataset(info)
	for _, r := range p.replicas {
		p.acked = max(p.acked, r.offset)
	}
	p.attached, p.prompt = attached(p.replicas, lagging), attached(p.replicas, prompt)
	if _, told := info["loading"]; told {
		p.keys = keys(info)
	}
	switch {
	case cmp.Or(role, "master") != "master" || cmp.Or(info["role"], "master") != "master":
		p.verdict, p.why = isReplica, fmt.Sprintf("%s says role:%s", p.addr, cmp.Or(info["role"], role))
		p.follows = net.JoinHostPort(info["master_host"], info["master_port"])
		if info["master_host"] != "" {
			p.why += " and follows " + p.follows // the Sentinels may monitor a replica by mistake
		}
	case info["loading"] == "1":
		p.verdict, p.why = isLoading, p.addr+" is loading its data set"
	default:
		p.verdict, p.why = isMaster, p.addr+" says role:master"
	}
}

// keys returns the number of keys in all databases, from INFO keyspace: db0:keys=4,expires=0.
// Empty databases are not listed.
func keys(info map[string]string) int64 {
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
