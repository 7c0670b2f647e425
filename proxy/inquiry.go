package proxy

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// CLIENT KILL, UNBLOCK, LIST and TRACKING name other clients by id. These may belong to other
// loops, so the session asks all loops and waits for their answers.

// inquiry is the search for the clients that a command names.
type inquiry struct {
	ids  []uint64          // sorted; never changed, because the loops read it
	node map[uint64]uint64 // by client id, the id of its own connection at the node; 0: it has no connection of its own. Clients that were not found are missing
	open int               // loops that have not answered
	used bool              // the command has been sent
}

// known returns the clients that were found.
func (q *inquiry) known() map[uint64]uint64 {
	if q == nil {
		return nil
	}
	return q.node
}

// namedIn returns the client that a rewritten CLIENT command names by the id at the node; 0 if
// there is none.
func (q *inquiry) namedIn(args [][]byte) uint64 {
	if len(args) < 3 || !slices.Contains([]string{"kill", "unblock", "list", "tracking"}, command.Lower(args[1])) {
		return 0
	}
	for _, a := range args[2:] {
		at, err := strconv.ParseUint(string(a), 10, 64)
		for id, node := range q.known() {
			if err == nil && at == node && at != 0 {
				return id
			}
		}
	}
	return 0
}

// namedClients returns the ids of this process' clients that a CLIENT command names. apart:
// each of them must get its own connection.
func namedClients(args [][]byte) (ids []uint64, apart bool) {
	if len(args) < 3 {
		return nil, false
	}
	redirects := false
	switch command.Lower(args[1]) {
	case "unblock", "list":
	case "kill":
		_, only := killsByID(args)
		apart = !only
	case "tracking":
		apart, redirects = true, true
	default:
		return nil, false
	}
	for i, a := range args[2:] {
		n, err := strconv.ParseUint(string(a), 10, 64)
		if err == nil && n >= lowestID && (!redirects || command.Is(args[i+1], "redirect")) {
			ids = append(ids, n)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), apart
}

// killsByID reports whether a CLIENT KILL selects clients by one list of ids only, and whether it
// may end its own client. Otherwise the node must decide, on connections of their own.
func killsByID(args [][]byte) (itself, only bool) {
	rest := args[2:]
	for ; len(rest) > 1; rest = rest[2:] {
		switch {
		case command.Is(rest[0], "skipme"):
			itself = command.Is(rest[1], "no")
		case command.Is(rest[0], "id") && !only:
			for only = true; len(rest) > 2 && isNumber(rest[2]); { // Valkey accepts several
				rest = rest[1:]
			}
		default:
			return false, false
		}
	}
	return itself, only && len(rest) == 0
}

func isNumber(word []byte) bool {
	_, err := strconv.ParseUint(string(word), 10, 64)
	return err == nil
}

// resolve replaces the ids in a CLIENT command by those at the node. It returns nil if the
// session must wait for them. A KILL by ids only is not changed: the node decides whether the
// client may do that, and killNamed does it. last: the command may kill its own client.
func (l *local) resolve(s *session, frame []byte) (cmd []byte, last bool) {
	args := resp.Args(nil, frame)
	ids, apart := namedClients(args)
	if len(ids) == 0 {
		return frame, false
	}
	if s.pend == nil && (s.others.asked == nil || s.others.asked.used) {
		l.inquire(s, ids, apart)
	}
	if s.pend != nil || s.others.asked.open > 0 {
		s.in.stall()
		return nil, false
	}
	s.others.asked.used = true
	kills := command.Is(args[1], "kill")
	if last = kills && slices.Contains(ids, s.id); kills && !apart {
		return frame, last
	}
	words := make([]string, len(args))
	for i, a := range args {
		words[i] = string(a)
		if n, err := strconv.ParseUint(words[i], 10, 64); err == nil && s.others.asked.node[n] != 0 {
			words[i] = strconv.FormatUint(s.others.asked.node[n], 10)
		}
	}
	return command.Encode(words...), last
}

// mostLooks is how many beats a loop waits for the connections that it was asked to create.
const mostLooks = 100

// inquire asks all loops for the clients with these ids.
func (l *local) inquire(s *session, ids []uint64, apart bool) {
	q := &inquiry{ids: ids, node: map[uint64]uint64{}}
	if s.state.InMulti() {
		maps.Copy(q.node, s.others.asked.known()) // the reply to EXEC covers several commands
	}
	s.others.asked = q
	for _, other := range l.p.loops {
		answer := func(node map[uint64]uint64) {
			l.post(func(l *loop) {
				for id, at := range node {
					q.node[id] = at
				}
				if q.open--; q.open == 0 && s.others.asked == q && s.phase != phaseClosed {
					l.requests.proceed(s)
				}
			})
		}
		if other.post(func(other *loop) { other.local.identify(s.site.m, ids, apart, mostLooks, answer) }) {
			q.open++
		}
	}
}

// identify answers with the clients of a master that are in this loop. If apart is set, it
// waits until each has its own connection, which the client then keeps.
func (l *local) identify(m *master, ids []uint64, apart bool, looks int, answer func(map[uint64]uint64)) {
	node, missing := map[uint64]uint64{}, false
	for s := range l.clientsOf(l.sites[m.index]) { // clients of another master do not count
		if _, named := slices.BinarySearch(ids, s.id); !named {
			continue
		}
		own := s.up != nil && s.shared() == nil
		if node[s.id] = 0; own {
			node[s.id] = s.up.id
		}
		if apart {
			missing = missing || !own
			l.places.setApart(s)
		}
	}
	if !missing || looks == 0 {
		answer(node)
		return
	}
	time.AfterFunc(beat, func() {
		if !l.post(func(l *loop) { l.local.identify(m, ids, apart, looks-1, answer) }) {
			answer(node)
		}
	})
}

// killNamed ends the clients that a CLIENT KILL names by their ids, and returns how many. The node
// has accepted the command.
func (l *local) killNamed(s *session, args [][]byte) (killed int64) {
	itself, only := killsByID(args)
	if !only {
		return 0 // the node has ended them
	}
	ids, _ := namedClients(args)
	for _, id := range ids {
		switch _, here := s.others.asked.known()[id]; {
		case !here || id == s.id && !itself:
			continue
		case id == s.id:
			s.end.why = cutKilled
			s.up.become(upGone)
		case !l.p.homeOf(id).post(func(l *loop) { l.local.kill(id) }):
			continue
		}
		killed++
	}
	return killed
}

// kill closes the client with this id and reports whether there was one.
func (l *local) kill(id uint64) (found bool) {
	for s := range l.clients() {
		if s.id == id {
			l.close(s, cutKilled)
			found = true
		}
	}
	return found
}
