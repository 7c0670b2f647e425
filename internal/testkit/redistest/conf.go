package redistest

import (
	"bufio"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"strings"
)

// dataNodeConf returns the configuration file of data node i; master is "" for the master itself.
// Arguments alone would not do: after a failover, Sentinel makes every node rewrite its file, so
// that a restarted node comes back in its latest role, as in production.
func (o Options) dataNodeConf(i int, n *Node, master string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%sdir %s\n", listenConf(n), n.dir)
	b.WriteString("protected-mode no\nappendonly no\nsave \"\"\n")
	// After a diskless sync, the replication stream starts only at the first ACK, up to a second
	// later.
	b.WriteString("repl-diskless-sync no\n")
	if o.Password != "" {
		fmt.Fprintf(&b, "requirepass %q\nmasterauth %q\n", o.Password, o.Password)
	}
	if o.Priorities != nil {
		fmt.Fprintf(&b, "replica-priority %d\n", o.Priorities[i])
	}
	if n.relay != nil {
		fmt.Fprintf(&b, "replica-announce-port %s\nbind-source-addr %s\n", portOf(n.relay.Addr()), sourceIP(i))
	}
	if master != "" {
		fmt.Fprintf(&b, "replicaof %s\n", spaceSeparated(master))
	}
	return b.String()
}

// sentinelConf returns the configuration file of a Sentinel. It lists the replicas, as Sentinel
// itself would, so that Sentinel need not discover them from the master's INFO, which it polls
// every 10 s.
func (o Options) sentinelConf(n *Node, id, master string, replicas []*Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%sdir %s\nprotected-mode no\n", listenConf(n), n.dir)
	if o.SentinelPassword != "" {
		fmt.Fprintf(&b, "requirepass %q\nsentinel sentinel-pass %q\n", o.SentinelPassword, o.SentinelPassword)
	}
	name := o.MasterName
	fmt.Fprintf(&b, "sentinel myid %s\n", id)
	fmt.Fprintf(&b, "sentinel monitor %s %s %d\n", name, spaceSeparated(master), o.Quorum)
	fmt.Fprintf(&b, "sentinel down-after-milliseconds %s %d\n", name, o.DownAfter.Milliseconds())
	fmt.Fprintf(&b, "sentinel failover-timeout %s %d\n", name, o.FailoverTimeout.Milliseconds())
	fmt.Fprintf(&b, "sentinel parallel-syncs %s 1\n", name)
	if o.Password != "" {
		fmt.Fprintf(&b, "sentinel auth-pass %s %q\n", name, o.Password)
	}
	for _, r := range replicas {
		fmt.Fprintf(&b, "sentinel known-replica %s %s\n", name, spaceSeparated(r.AnnouncedAddr()))
	}
	for _, line := range o.SentinelConf {
		fmt.Fprintln(&b, line)
	}
	return b.String()
}

// monitoredMaster returns the master address in a Sentinel's configuration file.
func monitoredMaster(conf string) (addr string, err error) {
	f, err := os.Open(conf)
	if err != nil {
		return "", err
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) == 6 && fields[0] == "sentinel" && fields[1] == "monitor" {
			return net.JoinHostPort(fields[3], fields[4]), nil
		}
	}
	return "", fmt.Errorf("%s: no sentinel monitor line", conf)
}

// spaceSeparated converts host:port to "host port", the form used in Redis configuration files.
func spaceSeparated(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	return host + " " + port
}

// newRunID returns a random run id of 40 hexadecimal digits.
func newRunID() string {
	var id [20]byte
	rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}
