package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// A client keeps one id for its life. The id of its connection to the node would not do: it may
// be shared, soon belong to another client, and after a failover mean a stranger.

const lowestID = 1 << 52

// firstID returns the first id of a process. It is higher than any id that a server reaches and
// than those of earlier processes, and exact in libraries that read it as a float64.
func firstID() uint64 { return lowestID + uint64(time.Now().UnixMicro()) }

// homeOf returns the loop of the client with this id.
func (p *Proxy) homeOf(id uint64) *loop { return p.loops[id%uint64(len(p.loops))] }

// renamedReply returns a reply with the node's ids and cursors replaced by those that clients know;
// nil if the reply needs no change.
func (l *local) renamedReply(u *upstream, e *entry, frame []byte) []byte {
	switch k := e.kind; {
	case len(frame) == 0 || frame[0] == '-':
	case e.inspect:
		return u.inspected(u.s.pend.command(), frame)
	case k == command.Hello || k == command.Client:
		return l.renamed(u, k, u.s.pend.command(), frame)
	case k == command.Exec:
		if _, stateful := u.s.state.Queued(); stateful || u.s.inspects(e) {
			return l.renamedResults(u, frame)
		}
	}
	return nil
}

// renamedResults is renamedReply for EXEC. A subscription to several channels has one result
// for each, so that results and commands can no longer be matched; the reply then stays as it
// is.
func (l *local) renamedResults(u *upstream, frame []byte) []byte {
	end := bytes.IndexByte(frame, '\n') + 1
	all, changed := bytes.Clone(frame[:end]), false
	for cmd, result := range u.s.state.Results(frame) {
		var other []byte
		switch k := command.KindOf(resp.Name(cmd)); {
		case (k == command.Subscribe || k == command.Unsubscribe) && u.s.state.Confirmations(cmd) > 1:
			return nil
		case (k == command.Hello || k == command.Client) && result[0] != '-':
			other = l.renamed(u, k, cmd, result)
		default:
			other = u.inspected(cmd, result)
		}
		if other != nil {
			result, changed = other, true
		}
		all = append(all, result...)
	}
	if !changed {
		return nil
	}
	return all
}

// renamed is renamedReply for one reply to HELLO or CLIENT.
func (l *local) renamed(u *upstream, k command.Kind, cmd, frame []byte) []byte {
	s := u.s
	if k == command.Hello {
		was, other := replaceNumber(frame, "id", s.id)
		u.id = was
		return other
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
		if u.share != nil {
			return []byte(nameReply(s.state))
		}
	case "info", "list":
		return l.relisted(s, frame)
	case "tracking":
		s.others.redirect = s.others.asked.namedIn(args)
	case "getredir":
		if n > 0 && s.others.redirect != 0 {
			return fmt.Appendf(nil, ":%d\r\n", s.others.redirect)
		}
	case "trackinginfo":
		if was, other := replaceNumber(frame, "redirect", s.others.redirect); was > 0 && s.others.redirect != 0 {
			return other
		}
	case "kill":
		if len(args) == 3 || slices.ContainsFunc(args[2:], func(a []byte) bool { return command.Is(a, "skipme") }) {
			s.pin.keepApart(command.PinClient) // the node may be about to close this very connection, and means the client
		}
		if isNumber && len(args) > 3 {
			return fmt.Appendf(nil, ":%d\r\n", n+l.killNamed(s, args))
		}
	}
	return nil
}

// replaceNumber replaces the number under a key in a reply that is a map, and returns the
// previous one. other is nil if there is none, or if it is negative.
func replaceNumber(frame []byte, key string, n uint64) (was uint64, other []byte) {
	before, rest, found := bytes.Cut(frame, []byte("\r\n"+key+"\r\n:"))
	digits, after, _ := bytes.Cut(rest, []byte("\r\n"))
	was, err := strconv.ParseUint(string(digits), 10, 64)
	if !found || err != nil {
		return 0, nil
	}
	return was, fmt.Appendf(nil, "%s\r\n%s\r\n:%d\r\n%s", before, key, n, after)
}

// nameReply returns the reply to CLIENT GETNAME.
func nameReply(state *command.State) string {
	switch name := state.Name(); {
	case name != nil:
		return "$" + strconv.Itoa(len(name)) + "\r\n" + string(name) + "\r\n"
	case state.RESP3():
		return "_\r\n"
	}
	return "$-1\r\n"
}

// relisted replaces the ids in a list of connections, as far as holdfast knows which client
// they belong to: the session itself, and the clients that its command named.
func (l *local) relisted(s *session, frame []byte) []byte {
	text, ok := resp.String(frame)
	if !ok {
		return nil
	}
	pairs := []string{fmt.Sprintf("id=%d addr=", s.up.id), fmt.Sprintf("id=%d addr=", s.id)}
	for id, node := range s.others.asked.known() {
		pairs = append(pairs, fmt.Sprintf("id=%d addr=", node), fmt.Sprintf("id=%d addr=", id))
	}
	list := strings.NewReplacer(pairs...).Replace(string(text))
	if frame[0] == '=' {
		return fmt.Appendf(nil, "=%d\r\ntxt:%s\r\n", len(list)+4, list)
	}
	return fmt.Appendf(nil, "$%d\r\n%s\r\n", len(list), list)
}
