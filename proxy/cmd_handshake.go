package proxy

import (
	"bytes"
	"fmt"
	"slices"

	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// Pools grow during an outage, and a library asks for maintenance notifications only after its first
// commands are answered. So while there is no master, holdfast answers HELLO and the commands that
// name a connection, if it knows that the client needs no login for Redis. That grants nothing: the
// next master still decides whether it accepts the client.

// outageGreeting returns the last master's reply to HELLO if the session's handshake may be answered
// without a master, and otherwise nil.
func (s *session) outageGreeting() node.Reply {
	if s.backend.view.Serving() || s.listener.tunnel || s.pending != nil || s.upstream.isExclusive() || !s.state.Plain() || s.state.Identity() != nil {
		return nil
	}
	greeting := s.backend.master.tracker.Greeting()
	if greeting == nil {
		return nil
	}
	// A node may have logged the probe in by its certificate.
	nodeIsOpen := greeting.Anonymous && !s.listener.proxy.hasClientCert
	if s.isAnonymous() && (s.auth.access == accessNeedsLogin || s.auth.access == accessUnknown && !nodeIsOpen) {
		return nil
	}
	return greeting.Reply
}

// isHandshake reports whether cmd is a valid command of a handshake that does not log in. Only RESP3
// has notifications, so a RESP2 client gains nothing from a reply to CLIENT.
func (s *session) isHandshake(cmd []byte) bool {
	if len(cmd) > command.MaxLabelSize {
		return false
	}
	switch args := resp.Args(nil, cmd); {
	case command.Is(args[0], "hello"):
		login, errReply := command.ParseLogin(command.Hello, cmd)
		return errReply == "" && !login.Given && !slices.ContainsFunc(args, isInvalidName)
	case !command.Is(args[0], "client") || !s.state.RESP3():
		return false
	case sharedLabel.Restore(cmd) != nil:
		return (len(args) == 3 || command.Is(args[1], "setinfo")) && !slices.ContainsFunc(args, isInvalidName)
	}
	_, isNotify, _ := command.ParseNotify(cmd)
	return isNotify
}

// isInvalidName reports whether Redis refuses a client name or library name.
func isInvalidName(name []byte) bool {
	return slices.ContainsFunc(name, func(c byte) bool { return c < '!' || c > '~' })
}

// nextIsOutageHandshake reports whether the client's next command can be answered without a master.
func (s *session) nextIsOutageHandshake() bool { return s.beginsWithOutageHandshake(s.in.head()) }

func (s *session) beginsWithOutageHandshake(input []byte) bool {
	if s.in.partial != partialBuffered || s.outageGreeting() == nil {
		return false
	}
	n, _ := resp.WholeRequest(input[:min(len(input), command.MaxLabelSize)])
	return n > 0 && s.isHandshake(input[:n])
}

// answerHandshake answers a HELLO or CLIENT during an outage, if it can. handled and ok are as in
// tryHandle.
func (l *loop) answerHandshake(s *session, k command.Kind, cmd []byte) (handled, ok bool) {
	greeting := s.outageGreeting()
	if greeting == nil || !s.isHandshake(cmd) {
		return false, false
	}
	if handled, ok := l.handleMaintNotifications(s, cmd); handled {
		return true, ok
	}
	if command.LeavesRESP3(k, cmd) && !l.notifyFailoverEnd(s) {
		return true, false
	}
	l.detach(s) // the protocol decides its pool
	s.ensureState().Accept(k, cmd)
	reply := "+OK\r\n"
	if k == command.Hello {
		reply = string(helloReply(greeting, s.id, s.state.RESP3()))
	}
	return true, l.replyAsServer(s, reply) && (l.notifyFailover(s) || s.phase != phaseClosed)
}

// helloReply returns a node's RESP2 reply to HELLO for a client with this id and protocol.
func helloReply(greeting []byte, id uint64, resp3 bool) []byte {
	if _, rewritten := command.ReplaceMapInt(greeting, "id", id); rewritten != nil {
		greeting = rewritten
	}
	if !resp3 {
		return greeting
	}
	return toRESP3(bytes.Replace(greeting, []byte("\r\nproto\r\n:2\r\n"), []byte("\r\nproto\r\n:3\r\n"), 1))
}

// toRESP3 turns the fields of a reply to HELLO into a map, and likewise those of each module in it.
func toRESP3(fields []byte) []byte {
	if fields[0] != '*' {
		return fields
	}
	items := slices.Collect(resp.Elements(fields))
	out := fmt.Appendf(nil, "%%%d\r\n", len(items)/2)
	for pair := range slices.Chunk(items[:len(items)/2*2], 2) {
		out = append(out, pair[0]...)
		if name, _ := resp.String(pair[0]); string(name) != "modules" || pair[1][0] != '*' {
			out = append(out, pair[1]...)
			continue
		}
		modules := slices.Collect(resp.Elements(pair[1]))
		out = fmt.Appendf(out, "*%d\r\n", len(modules))
		for _, module := range modules {
			out = append(out, toRESP3(module)...)
		}
	}
	return out
}
