package sentinelmodel

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/resp"
)

const version = "7.0.15"

// execute appends the reply to a command to b.
func (c *conn) execute(b []byte, args []string) []byte {
	s, subscribed := c.sentinel, len(c.patterns) > 0
	switch name := strings.ToUpper(args[0]); {
	case name == "PING" && subscribed:
		return appendStrings(b, "pong", "")
	case name == "PING":
		return append(b, "+PONG\r\n"...)
	case name == "PSUBSCRIBE" && c.sentinel.opts.DenyEvents:
		return appendError(b, "NOPERM this user has no permissions to run the 'psubscribe' command")
	case name == "PSUBSCRIBE" && len(args) > 1:
		for _, pattern := range args[1:] {
			if !slices.Contains(c.patterns, pattern) {
				c.patterns = append(c.patterns, pattern)
			}
			b = appendBulk(appendBulk(appendHeader(b, '*', 3), "psubscribe"), pattern)
			b = appendHeader(b, ':', len(c.patterns))
		}
		return b
	case subscribed:
		return appendError(b, "ERR Can't execute '"+strings.ToLower(name)+"': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context")
	case name == "HELLO" && len(args) > 1 && args[1] != "2":
		return appendError(b, "NOPROTO unsupported protocol version")
	case name == "HELLO":
		return appendStrings(b, "server", "redis", "version", version, "mode", "sentinel")
	case name == "INFO":
		return appendBulk(b, s.info())
	case name == "SENTINEL" && len(args) > 1:
		return c.executeSentinel(b, strings.ToUpper(args[1]), args[2:])
	}
	return appendError(b, "ERR unknown command '"+args[0]+"'")
}

func (s *Sentinel) info() string {
	tilt := "0"
	if s.tilt {
		tilt = "1"
	}
	return "redis_version:" + version + "\r\nredis_mode:sentinel\r\nrun_id:" + s.runID + "\r\nsentinel_tilt:" + tilt + "\r\n"
}

func (c *conn) executeSentinel(b []byte, subcommand string, args []string) []byte {
	s, known := c.sentinel, false
	for _, m := range s.monitors {
		if (len(args) == 1 || subcommand == "SET" && len(args) == 4) && args[0] == m.opts.Name && !m.removed {
			s, known = m, true
		}
	}
	switch {
	case subcommand == "RESET" && s.opts.DenyReset:
		return appendError(b, "NOPERM this user has no permissions to run the 'sentinel|reset' command")
	case subcommand == "MYID":
		return appendBulk(b, s.id)
	case subcommand == "MASTERS":
		listed := slices.DeleteFunc(slices.Clone(s.monitors), func(m *Sentinel) bool { return m.removed })
		b = appendHeader(b, '*', len(listed))
		for _, m := range listed {
			b = m.appendMaster(b)
		}
		return b
	case subcommand == "GET-MASTER-ADDR-BY-NAME" && !known:
		return appendHeader(b, '*', -1)
	case !known:
		return appendError(b, ErrNoSuchMaster.Error())
	}
	switch subcommand {
	case "GET-MASTER-ADDR-BY-NAME":
		master := s.announcedMaster()
		return appendStrings(b, master.ip, master.port)
	case "MASTER":
		return s.appendMaster(b)
	case "REPLICAS", "SLAVES":
		listed := slices.DeleteFunc(slices.Clone(s.instances), func(in *instance) bool { return in == s.master || in.hidden })
		b = appendHeader(b, '*', len(listed))
		for _, in := range listed {
			b = s.appendReplica(b, in)
		}
		return b
	case "SENTINELS":
		b = appendHeader(b, '*', s.numKnown()-1)
		for _, p := range s.peers {
			if p.forgotten {
				continue
			}
			other := p.sentinel
			flags := flag(p.down, "s_down,") + "sentinel" + flag(p.disconnected, ",disconnected") + flag(p.seesMasterDown, ",master_down")
			b = appendStrings(b, "name", other.id, "ip", other.ip, "port", other.port, "runid", other.id, "flags", flags)
		}
		return b
	case "CKQUORUM":
		usable := s.countPeers(func(p *peer) bool { return !p.down })
		if usable < max(s.majority(), s.opts.Quorum) {
			return fmt.Appendf(b, "-NOQUORUM %d usable Sentinels.\r\n", usable)
		}
		return fmt.Appendf(b, "+OK %d usable Sentinels. Quorum and failover authorization can be reached\r\n", usable)
	case "RESET": // with the name as its pattern
		s.Reset()
		return append(b, ":1\r\n"...)
	case "SET": // only the form that changes nothing
		if len(args) == 4 && args[1] == "rename-command" && args[2] == args[3] && !s.opts.DenySet {
			s.publish("+set", s.describe(s.master)+" "+strings.Join(args[1:], " "))
			if s.opts.OnSet != nil {
				s.opts.OnSet(s)
			}
			return append(b, "+OK\r\n"...)
		}
	case "FAILOVER":
		err := s.Failover()
		if s.opts.OnRequest != nil {
			s.opts.OnRequest(s, c.socket.RemoteAddr(), err)
		}
		if err != nil {
			return appendError(b, err.Error())
		}
		return append(b, "+OK\r\n"...)
	}
	return appendError(b, "ERR unknown subcommand '"+subcommand+"'")
}

// appendMaster appends the reply to SENTINEL MASTER. From reconf_slaves on, a leader's reply has
// the old address with the new epoch.
func (s *Sentinel) appendMaster(b []byte) []byte {
	m, f := s.master, s.failover
	flags := flag(m.down, "s_down,") + flag(s.objectivelyDown, "o_down,") + "master" + flag(m.disconnected, ",disconnected") +
		flag(f != nil, ",failover_in_progress") + flag(f != nil && f.Planned, ",force_failover")
	var pending time.Duration
	if m.pinging {
		pending = s.since(m.pingingSince)
	}
	fields := append(make([]string, 0, 30), "name", s.opts.Name, "ip", m.ip, "port", m.port, "runid", m.runID, "flags", flags,
		"last-ping-sent", millis(pending), "last-ok-ping-reply", millis(s.since(m.repliedAt)),
		"down-after-milliseconds", millis(s.opts.DownAfter),
		"role-reported", roleName(m.reportsMaster), "role-reported-time", millis(s.since(m.roleSince)),
		"config-epoch", strconv.FormatUint(s.configEpoch, 10), "num-slaves", strconv.Itoa(len(s.instances)-1),
		"num-other-sentinels", strconv.Itoa(s.numKnown()-1), "quorum", strconv.Itoa(s.opts.Quorum))
	if f != nil {
		fields = append(fields, "failover-state", string(f.state))
	}
	return appendStrings(b, fields...)
}

func (s *Sentinel) appendReplica(b []byte, in *instance) []byte {
	flags := flag(in.down, "s_down,") + "slave" + flag(in.disconnected, ",disconnected") +
		flag(s.failover != nil && s.failover.candidate == in, ",promoted") + flag(in.reconf != reconfNone, ",") + string(in.reconf)
	host, port, status, infoAge := "?", "0", "err", time.Duration(0)
	if in.follows != "" {
		host, port, _ = net.SplitHostPort(in.follows)
	}
	if in.linkUp {
		status = "ok"
	}
	if in.hasInfo {
		infoAge = s.since(in.infoAt)
	}
	return appendStrings(b, "name", in.addr, "ip", in.ip, "port", in.port, "runid", in.runID, "flags", flags,
		"last-ok-ping-reply", millis(s.since(in.repliedAt)), "info-refresh", millis(infoAge),
		"role-reported", roleName(in.reportsMaster), "role-reported-time", millis(s.since(in.roleSince)),
		"master-link-down-time", millis(in.linkDownFor), "master-link-status", status, "master-host", host, "master-port", port,
		"slave-priority", strconv.Itoa(in.knownPriority()), "slave-repl-offset", strconv.FormatInt(in.offset, 10))
}

func flag(set bool, text string) string {
	if set {
		return text
	}
	return ""
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func appendHeader(b []byte, kind byte, n int) []byte {
	return append(strconv.AppendInt(append(b, kind), int64(n), 10), "\r\n"...)
}

func appendBulk(b []byte, text string) []byte {
	return append(append(appendHeader(b, '$', len(text)), text...), "\r\n"...)
}

// appendStrings appends an array of bulk strings, which has the format of a request.
func appendStrings(b []byte, list ...string) []byte { return resp.AppendRequest(b, list...) }

func appendError(b []byte, text string) []byte { return append(b, "-"+text+"\r\n"...) }
