package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
)

// With "set nodes", a scenario also probes the other nodes, and prints each change of the table and of
// the ReplicaSet. It adds these options:
//
//	T s1 reports ... down-replicas B | unreached B (listed, but no INFO yet) | hides (a replica)
//	T A replies master link B link db1     the replicas that it lists; each has acknowledged
//	                                       what A had a second earlier
//	T A replies ... rate 5                 its offset grows by 5 each millisecond
//	T B replies replica of A [priority 10] [hidden yes] [announces db1]

// scriptedNode is what a scenario knows of a node beyond its reply to a probe.
type scriptedNode struct {
	links    []string
	rate     int64
	settings Settings
}

func (s *scenario) scriptNode(addr string, words []string) {
	p, n := s.nodes[addr], scriptedNode{settings: Settings{Priority: DefaultPriority, HasPriority: true}}
	for i := 2; i+1 < len(words); i += 2 {
		switch value := words[i+1]; words[i] {
		case "link":
			n.links = append(n.links, value)
		case "rate":
			n.rate, _ = strconv.ParseInt(value, 10, 64)
		case "of":
			p.MasterAddr, p.LinkUp = s.nodeAddr(value), true
		case "priority":
			n.settings.Priority, _ = strconv.Atoi(value)
		case "hidden":
			p.Hidden = true
		case "announces":
			n.settings.Host = value
		}
	}
	switch p.Status {
	case StatusMaster:
		p.Role = "master"
	case StatusReplica:
		p.Role, p.Priority, p.HasPriority = "slave", n.settings.Priority, true
	case StatusConnFailed:
		p.ConnRefused = true
	}
	if p.Role != "" {
		p.RunID, p.HasStream, p.HasOffset = "run of "+addr, true, true
	}
	s.nodes[addr], s.scripted[addr] = p, n
}

// addLinks completes a probe that starts now.
func (s *scenario) addLinks(p *Probe) {
	n := s.scripted[p.Addr]
	p.Offset += n.rate * s.now.Sub(s.start).Milliseconds()
	p.ReplicaOffset = p.Offset
	for _, word := range n.links {
		c := connectedReplica{Link: nodeinfo.Link{Name: word + ":6379", State: "online", Offset: max(p.Offset-1000*n.rate, 1)}}
		if addr := s.nodeAddr(word); addr != "" {
			c.addrs = []string{addr}
		}
		if len(word) == 1 {
			c.Name = c.addrs[0]
		}
		p.replicas, p.Attached, p.responsive = append(p.replicas, c), p.Attached+1, p.responsive+1
	}
}

// probeNodes answers the due probes of other nodes at once.
func (s *scenario) probeNodes() {
	for {
		i := slices.IndexFunc(s.last.Jobs, func(j Job) bool { return j.Kind == ProbeNode && !j.DueAt.After(s.now) })
		if i < 0 {
			return
		}
		j := s.last.Jobs[i]
		p := NodeProbe{Probe: s.nodes[j.Addr]}
		p.Addr, p.StartedAt, p.FinishedAt, p.Status = j.Addr, s.now, s.now, cmp.Or(p.Status, StatusConnFailed)
		if s.addLinks(&p.Probe); j.NeedsSettings && p.Role != "" {
			p.Settings = new(s.scripted[j.Addr].settings)
		}
		s.step(p)
	}
}

func (s *scenario) printNodes() {
	set := s.last.ReplicaSet
	if set == nil {
		return
	}
	var rows []string
	for _, n := range s.last.Nodes {
		row := n.Address
		add := func(condition bool, text string) {
			if condition {
				row += " " + text
			}
		}
		add(!n.Public, "unlisted")
		add(IsDown(n.Replica), "down")
		add(n.Public && n.Fit(&config.Listener{}), "reads")
		add(n.Usable() && n.Lag > 0, fmt.Sprint("lag ", n.Lag))
		add(n.Usable() && set.canTakeOver[n.Name()], "confirms")
		add(!n.Usable() && slices.Contains(set.required, n.Name()), "awaited")
		add(set.Preferred == n.Address, "preferred")
		rows = append(rows, row)
	}
	if line := fmt.Sprintf("%d usable: %s", set.Usable, strings.Join(rows, ", ")); line != s.lastNodes {
		s.lastNodes = line
		s.printf("%s", line)
	}
}
