package machine

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/nodeinfo"
)

// This file translates scenario commands into events, reports and probe results.

// buildEvent builds and parses the payload that Sentinel would send for an event.
func (s *scenario) buildEvent(id string, words []string) Event {
	payload := "master mymaster " + s.hostAndPort(s.m.addr)
	if len(words) == 2 {
		payload = fmt.Sprintf("slave %s %s @ mymaster %s", s.nodeAddr(words[1]), s.hostAndPort(s.nodeAddr(words[1])), s.hostAndPort(s.m.addr))
		switch words[0] {
		case "+new-epoch":
			payload = words[1]
		case "+switch-master":
			to := s.hostAndPort(s.nodeAddr(words[1]))
			if len(words[1]) > 1 {
				to = words[1] + " 6379" // as the peer announced it
			}
			payload = "mymaster " + s.hostAndPort(s.m.addr) + " " + to
		}
	}
	if words[0] == "+set" {
		payload += " " + strings.Join(words[1:], " ")
	}
	e := ParseEvent(words[0], payload, s.resolver.Cached)
	e.Via, e.ID, e.ReceivedAt = id, id, s.now
	return e
}

func (s *scenario) hostAndPort(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "? 0"
	}
	return host + " " + port
}

// parseReport parses the arguments of a "reports" command.
func (s *scenario) parseReport(words []string) Report {
	host := words[0]
	if len(host) == 1 {
		host, _, _ = net.SplitHostPort(s.nodeAddr(host))
	}
	addr, err := s.resolver.Master(context.Background(), host, "6379")
	if err != nil {
		s.t.Fatal(err)
	}
	r := Report{Addr: addr, Announced: addr, Quorum: 2, Flags: "master"}
	list := ""
	for i := 1; i < len(words); i++ {
		switch w := words[i]; w {
		case "epoch":
			i++
			r.Epoch, _ = strconv.ParseUint(words[i], 10, 64)
		case "switched":
			i++
			ms, _ := strconv.Atoi(words[i])
			r.RoleSince = s.start.Add(time.Duration(ms) * time.Millisecond)
		case "quorum":
			i++
			r.Quorum, _ = strconv.Atoi(words[i])
		case "failover-state":
			i++
			r.FailoverState = words[i]
		case "down":
			r.Flags = "master,s_down"
		case "tilt":
			r.Tilt = true
		case "id": // as with a copied sentinel.conf
			i++
			r.ID = words[i]
		case "no-peers":
			r.Peers = []Member{}
		case "peer":
			i++
			r.Peers = append(r.Peers, Member{Addr: words[i], ID: words[i]})
		case "hides":
			r.NumReplicas = math.MaxInt
		case "replicas", "still-master", "selected", "down-replicas", "unreached":
			list = w
		default:
			replica := Replica{Address: s.nodeAddr(w), Flags: "slave", Role: "slave", Master: addr, LinkUp: true, Priority: DefaultPriority}
			replica.RunID, replica.announced = "run of "+replica.Address, replica.Address
			i := slices.IndexFunc(r.Replicas, func(other Replica) bool { return other.Address == replica.Address })
			if i >= 0 {
				replica = r.Replicas[i]
				r.Replicas = slices.Delete(r.Replicas, i, i+1)
			}
			switch list {
			case "still-master":
				replica.Role, replica.Master = "master", ""
			case "down-replicas":
				replica.Flags, replica.Refused = "s_down,slave", "is down"
			case "unreached":
				replica.Flags, replica.Refused, replica.RunID, replica.Master = "slave,disconnected", "is disconnected", "", ""
			case "selected":
				replica.Flags = "slave,promoted"
			case "":
				s.t.Fatalf("unknown report option %q", w)
			}
			r.Replicas = append(r.Replicas, replica)
		}
	}
	return r
}

// parseProbeResult parses a node command.
func (s *scenario) parseProbeResult(words []string) Probe {
	statuses := map[string]Status{
		"master": StatusMaster, "replica": StatusReplica, "loading": StatusLoading, "noauth": StatusAuthRequired, "no-role": StatusRoleUnknown,
	}
	p := Probe{Info: nodeinfo.Info{RunID: "r1", Keys: 10, Offset: 100, History: nodeinfo.History{ID: "d"}}}
	switch words[0] {
	case "refuses-connections":
		p.Status, p.Reason = StatusConnFailed, "connection refused"
	case "hangs":
		p.Status, p.Reason = StatusTimeout, "did not reply"
	case "replies":
		p.Status, p.Reason = statuses[words[1]], "reports "+words[1]
		for i := 2; i+1 < len(words); i += 2 {
			n, _ := strconv.Atoi(words[i+1])
			switch words[i] {
			case "runid":
				p.RunID = words[i+1]
			case "replid": // replication id; "replid y replid2 x until 90" continues stream x from offset 90
				p.History.ID = words[i+1]
			case "replid2":
				p.History.PrevID = words[i+1]
			case "until":
				p.History.PrevOffset = int64(n)
			case "info": // "info refused"
				p.RunID, p.History, p.Offset, p.Keys = "", nodeinfo.History{}, 0, -1
			case "uptime":
				p.Uptime = time.Duration(n) * time.Second
			case "failover": // "failover waiting-for-sync"
				p.FailingOver = true
			case "acked":
				p.ackedOffset = int64(n)
			case "keys":
				p.Keys = int64(n)
			case "offset":
				p.Offset = int64(n)
			case "replicas":
				p.Attached, p.responsive = n, n
			case "lagging":
				p.responsive = p.Attached - n
			}
		}
	}
	if p.Status == StatusUnprobed {
		s.t.Fatalf("unknown node command %q", words)
	}
	if p.Status != StatusMaster {
		p.RunID = ""
	}
	return p
}
