package endpoint

import (
	"crypto/sha256"
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"strings"
)

// Address is where clients reach a listener. An IPv6 host has no brackets.
type Address struct{ Host, Port string }

func (a Address) String() string { return net.JoinHostPort(a.Host, a.Port) }

// runID returns an id in the format of Redis. It is derived from the address, so that all holdfasts
// behind that address agree on it.
func (a Address) runID() string {
	sum := sha256.Sum256([]byte(a.String()))
	return hex.EncodeToString(sum[:20])
}

// Topology lists the addresses that the endpoint names.
type Topology struct {
	Master    Address
	Replicas  []Address
	Sentinels []Address // the other endpoints
}

// sentinelArity is the number of arguments of each supported SENTINEL subcommand.
var sentinelArity = map[string]int{"masters": 0, "master": 1, "get-master-addr-by-name": 1, "replicas": 1, "slaves": 1, "sentinels": 1}

func (c *call) sentinel() {
	sub, args := strings.ToLower(string(c.args[0])), c.args[1:]
	switch arity, known := sentinelArity[sub]; {
	case !known:
		c.unknownSubcommand()
	case len(args) != arity:
		c.wrongArity("sentinel|" + sub)
	case arity == 0 || string(args[0]) == c.cfg.Master:
		c.writeTopology(sub)
	case sub == "get-master-addr-by-name":
		c.writeNull(nullArray)
	default:
		c.WriteError("ERR No such master with that name")
	}
}

func (c *call) writeTopology(sub string) {
	t, err := c.cfg.Topology(c.conn.localIP())
	if err != nil {
		c.errorf("ERR %v", err)
		return
	}
	switch sub {
	case "get-master-addr-by-name":
		c.WriteArray(2)
		c.writeStrings(t.Master.Host, t.Master.Port)
	case "masters":
		c.WriteArray(1)
		fallthrough
	case "master":
		c.writeEntry(c.cfg.Master, t.Master, "master", "config-epoch", "0", "quorum", "1",
			"num-slaves", strconv.Itoa(len(t.Replicas)), "num-other-sentinels", strconv.Itoa(len(t.Sentinels)))
	case "replicas", "slaves":
		c.WriteArray(len(t.Replicas))
		for _, a := range t.Replicas { // Redisson drops a replica whose master differs from the announced one
			c.writeEntry(a.String(), a, "slave", "master-link-status", "ok", "master-host", t.Master.Host, "master-port", t.Master.Port)
		}
	case "sentinels":
		c.WriteArray(len(t.Sentinels))
		for _, a := range t.Sentinels {
			c.writeEntry(a.runID(), a, "sentinel")
		}
	}
}

// writeEntry describes one server. Predis reads the first five fields by position.
func (c *call) writeEntry(name string, a Address, flags string, more ...string) {
	fields := slices.Concat([]string{"name", name, "ip", a.Host, "port", a.Port, "runid", a.runID(), "flags", flags}, more)
	c.writeMapHeader(len(fields) / 2)
	c.writeStrings(fields...)
}
