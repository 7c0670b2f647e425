package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// holdfast gives each client an id that lasts as long as its connection. The id of the upstream
// would not work: the upstream may be shared or passed on to another client, and after a failover
// the same id may identify an unrelated client.

const minClientID = 1 << 52

// firstClientID returns the first client id of this process. It is higher than any id that a server
// reaches and than the ids of earlier processes, and is exact in libraries that parse it as a
// float64.
func firstClientID() uint64 { return minClientID + uint64(time.Now().UnixMicro()) }

// loopForClient returns the loop that owns the client with this id.
func (p *Proxy) loopForClient(id uint64) *loop { return p.loops[id%uint64(len(p.loops))] }

// rewriteReply replaces the node's client ids and scan cursors in a reply with the values that
// clients see. It returns nil if the reply needs no change.
func (l *loop) rewriteReply(u *upstream, e *inflight.Entry, frame []byte) []byte {
	switch k := e.Kind; {
	case len(frame) == 0 || frame[0] == '-':
	case e.Inspect:
		return u.rewriteScanReply(u.session.pending.CurrentCommand(), frame)
	case k == command.Hello || k == command.Client:
		return l.rewriteClientIDs(u, k, u.session.pending.CurrentCommand(), frame)
	case k == command.Exec:
		if _, stateful := u.session.state.Queued(); stateful || u.session.needsInspection(e) {
			return l.rewriteExecReply(u, frame)
		}
	}
	return nil
}

// rewriteExecReply is rewriteReply for EXEC. A command that subscribes to several channels has one
// result per channel, so results can no longer be matched to commands. In that case the reply is
// left unchanged.
func (l *loop) rewriteExecReply(u *upstream, frame []byte) []byte {
	end := bytes.IndexByte(frame, '\n') + 1
	out, changed := bytes.Clone(frame[:end]), false
	mayBeRenamed := false // by this transaction, which the session's state does not reflect yet
	for cmd, result := range u.session.state.ExecResults(frame) {
		var rewritten []byte
		switch k := command.KindOf(resp.Name(cmd)); {
		case (k == command.Subscribe || k == command.Unsubscribe) && u.session.state.Confirmations(cmd) > 1:
			return nil
		case k == command.Client && mayBeRenamed && isClientSubcommand(cmd, "getname"):
		case (k == command.Hello || k == command.Client) && result[0] != '-':
			mayBeRenamed = mayBeRenamed || k == command.Hello || isClientSubcommand(cmd, "setname")
			rewritten = l.rewriteClientIDs(u, k, cmd, result)
		default:
			rewritten = u.rewriteScanReply(cmd, result)
		}
		if rewritten != nil {
			result, changed = rewritten, true
		}
		out = append(out, result...)
	}
	if !changed {
		return nil
	}
	return out
}

// isClientSubcommand reports whether cmd, a CLIENT, has this subcommand.
func isClientSubcommand(cmd []byte, name string) bool {
	args := resp.Args(nil, cmd)
	return len(args) > 1 && command.Is(args[1], name)
}

// rewriteClientIDs is rewriteReply for one reply to HELLO or CLIENT.
func (l *loop) rewriteClientIDs(u *upstream, k command.Kind, cmd, frame []byte) []byte {
	s := u.session
	if k == command.Hello {
		oldValue, rewritten := command.ReplaceMapInt(frame, "id", s.id)
		u.id = oldValue
		return rewritten
	}
	args := resp.Args(nil, cmd)
	if len(args) < 2 {
		return nil
	}
	n, isNumber := resp.Int(frame)
	switch command.Lower(args[1]) {
	case "id":
		if isNumber {
			u.id = uint64(n)
			return fmt.Appendf(nil, ":%d\r\n", s.id)
		}
	case "getname":
		if u.isShared() || u.wrongLabel && s.state.Known() {
			return []byte(getNameReply(s.state))
		}
	case "info", "list":
		return l.rewriteClientList(s, frame, command.Is(args[1], "list"))
	case "tracking":
		s.editExtras().redirectID = s.extras().lookup.referencedClient(args)
	case "getredir":
		if n > 0 && s.extras().redirectID != 0 {
			return fmt.Appendf(nil, ":%d\r\n", s.extras().redirectID)
		}
	case "trackinginfo":
		if oldValue, rewritten := command.ReplaceMapInt(frame, "redirect", s.extras().redirectID); oldValue > 0 && s.extras().redirectID != 0 {
			return rewritten
		}
	case "kill":
		if len(args) == 3 || slices.ContainsFunc(args[2:], func(a []byte) bool { return command.Is(a, "skipme") }) {
			s.pin.pinTemporarily(command.PinClient) // the command may kill this very upstream, which must then disconnect the client
		}
		if isNumber && len(args) > 3 {
			return fmt.Appendf(nil, ":%d\r\n", n+l.killByIDs(s, args))
		}
	}
	return nil
}

// getNameReply returns the reply to CLIENT GETNAME.
func getNameReply(state *command.State) string {
	switch name := state.Name(); {
	case name != nil:
		return "$" + strconv.Itoa(len(name)) + "\r\n" + string(name) + "\r\n"
	case state.RESP3():
		return "_\r\n"
	}
	return "$-1\r\n"
}

// rewriteClientList replaces the node's ids in a reply to CLIENT LIST or CLIENT INFO where the
// client is known: for the session itself, and for the clients that its command named.
func (l *loop) rewriteClientList(s *session, frame []byte, isList bool) []byte {
	text, ok := resp.String(frame)
	if !ok {
		return nil
	}
	pairs := []string{fmt.Sprintf("id=%d addr=", s.upstream.id), fmt.Sprintf("id=%d addr=", s.id)}
	for id, nodeID := range s.extras().lookup.results() {
		pairs = append(pairs, fmt.Sprintf("id=%d addr=", nodeID), fmt.Sprintf("id=%d addr=", id))
	}
	list := strings.NewReplacer(pairs...).Replace(string(text))
	if isList {
		list = referToClients(list)
	}
	if frame[0] == '=' {
		return fmt.Appendf(nil, "=%d\r\ntxt:%s\r\n", len(list)+4, list)
	}
	return fmt.Appendf(nil, "$%d\r\n%s\r\n", len(list), list)
}

// clientsHint has the form that Redis recommends for a library's name, which allows no spaces.
const clientsHint = " lib-name=holdfast(for-its-clients-run:holdfast-clients)"

// referToClients makes holdfast's connections in a CLIENT LIST say where its clients are listed. That
// includes the internal ones, because idle clients need no shared connection. It uses
// lib-name, which Redis has had since 7.2, because some parsers reject an unknown field.
func referToClients(list string) string {
	var b strings.Builder
	for line := range strings.Lines(list) {
		switch {
		case !strings.Contains(line, " name=holdfast ") && !strings.Contains(line, " name=holdfast-own "):
		case strings.Contains(line, " lib-name="):
			line = strings.Replace(line, " lib-name= ", clientsHint+" ", 1)
		default:
			line = strings.Replace(line, "\n", clientsHint+"\n", 1)
		}
		b.WriteString(line)
	}
	return b.String()
}
