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

// clientLookup is the search for the clients that a command names.
type clientLookup struct {
	ids          []uint64          // sorted; never changed, because the loops read it
	nodeIDs      map[uint64]uint64 // by client id, the id of its own connection at the node; 0: it has no connection of its own. Clients that were not found are missing
	pendingLoops int               // loops that have not answered
	used         bool              // the command has been sent
}

// results returns the clients that were found.
func (lookup *clientLookup) results() map[uint64]uint64 {
	if lookup == nil {
		return nil
	}
	return lookup.nodeIDs
}

// referencedClient returns the client that a rewritten CLIENT command names by the id at the node; 0 if
// there is none.
func (lookup *clientLookup) referencedClient(args [][]byte) uint64 {
	if len(args) < 3 || !slices.Contains([]string{"kill", "unblock", "list", "tracking"}, command.Lower(args[1])) {
		return 0
	}
	for _, a := range args[2:] {
		nodeID, err := strconv.ParseUint(string(a), 10, 64)
		for id, foundNodeID := range lookup.results() {
			if err == nil && nodeID == foundNodeID && nodeID != 0 {
				return id
			}
		}
	}
	return 0
}

// parseClientIDs returns the ids of this process' clients that a CLIENT command names. apart:
// each of them must get its own connection.
func parseClientIDs(args [][]byte) (ids []uint64, needsExclusive bool) {
	if len(args) < 3 {
		return nil, false
	}
	isTracking := false
	switch command.Lower(args[1]) {
	case "unblock", "list":
	case "kill":
		_, onlyIDs := parseKillFilter(args)
		needsExclusive = !onlyIDs
	case "tracking":
		needsExclusive, isTracking = true, true
	default:
		return nil, false
	}
	for i, a := range args[2:] {
		n, err := strconv.ParseUint(string(a), 10, 64)
		if err == nil && n >= minClientID && (!isTracking || command.Is(args[i+1], "redirect")) {
			ids = append(ids, n)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), needsExclusive
}

// parseKillFilter reports whether a CLIENT KILL selects clients by one list of ids only, and whether it
// may end its own client. Otherwise the node must decide, on connections of their own.
func parseKillFilter(args [][]byte) (includeSelf, onlyIDs bool) {
	rest := args[2:]
	for ; len(rest) > 1; rest = rest[2:] {
		switch {
		case command.Is(rest[0], "skipme"):
			includeSelf = command.Is(rest[1], "no")
		case command.Is(rest[0], "id") && !onlyIDs:
			for onlyIDs = true; len(rest) > 2 && isNumber(rest[2]); { // Valkey accepts several
				rest = rest[1:]
			}
		default:
			return false, false
		}
	}
	return includeSelf, onlyIDs && len(rest) == 0
}

func isNumber(word []byte) bool {
	_, err := strconv.ParseUint(string(word), 10, 64)
	return err == nil
}

// resolveClientIDs replaces the ids in a CLIENT command by those at the node. It returns nil if the
// session must wait for them. A KILL by ids only is not changed: the node decides whether the
// client may do that, and killByIDs does it. last: the command may kill its own client.
func (l *localHandler) resolveClientIDs(s *session, frame []byte) (cmd []byte, killsSelf bool) {
	args := resp.Args(nil, frame)
	ids, needsExclusive := parseClientIDs(args)
	if len(ids) == 0 {
		return frame, false
	}
	if s.pending == nil && (s.clientRefs.lookup == nil || s.clientRefs.lookup.used) {
		l.startClientLookup(s, ids, needsExclusive)
	}
	if s.pending != nil || s.clientRefs.lookup.pendingLoops > 0 {
		s.in.stall()
		return nil, false
	}
	s.clientRefs.lookup.used = true
	isKill := command.Is(args[1], "kill")
	if killsSelf = isKill && slices.Contains(ids, s.id); isKill && !needsExclusive {
		return frame, killsSelf
	}
	words := make([]string, len(args))
	for i, a := range args {
		words[i] = string(a)
		if n, err := strconv.ParseUint(words[i], 10, 64); err == nil && s.clientRefs.lookup.nodeIDs[n] != 0 {
			words[i] = strconv.FormatUint(s.clientRefs.lookup.nodeIDs[n], 10)
		}
	}
	return command.Encode(words...), killsSelf
}

// maxLookupRetries is how many beats a loop waits for the connections that it was asked to create.
const maxLookupRetries = 100

// startClientLookup asks all loops for the clients with these ids.
func (l *localHandler) startClientLookup(s *session, ids []uint64, needsExclusive bool) {
	lookup := &clientLookup{ids: ids, nodeIDs: map[uint64]uint64{}}
	if s.state.InMulti() {
		maps.Copy(lookup.nodeIDs, s.clientRefs.lookup.results()) // the reply to EXEC covers several commands
	}
	s.clientRefs.lookup = lookup
	for _, other := range l.proxy.loops {
		report := func(found map[uint64]uint64) {
			l.post(func(l *loop) {
				for id, nodeID := range found {
					lookup.nodeIDs[id] = nodeID
				}
				if lookup.pendingLoops--; lookup.pendingLoops == 0 && s.clientRefs.lookup == lookup && s.phase != phaseClosed {
					l.requests.unstall(s)
				}
			})
		}
		if other.post(func(other *loop) {
			other.local.findClients(s.backend.master, ids, needsExclusive, maxLookupRetries, report)
		}) {
			lookup.pendingLoops++
		}
	}
}

// findClients answers with the clients of a master that are in this loop. If apart is set, it
// waits until each has its own connection, which the client then keeps.
func (l *localHandler) findClients(m *master, ids []uint64, needsExclusive bool, retries int, report func(map[uint64]uint64)) {
	found, missing := map[uint64]uint64{}, false
	for s := range l.sessionsOf(l.backends[m.index]) { // clients of another master do not count
		if _, named := slices.BinarySearch(ids, s.id); !named {
			continue
		}
		exclusive := s.upstream != nil && s.sharedState() == nil
		if found[s.id] = 0; exclusive {
			found[s.id] = s.upstream.id
		}
		if needsExclusive {
			missing = missing || !exclusive
			l.placement.pinForClientCommand(s)
		}
	}
	if !missing || retries == 0 {
		report(found)
		return
	}
	time.AfterFunc(tickInterval, func() {
		if !l.post(func(l *loop) { l.local.findClients(m, ids, needsExclusive, retries-1, report) }) {
			report(found)
		}
	})
}

// killByIDs ends the clients that a CLIENT KILL names by their ids, and returns how many. The node
// has accepted the command.
func (l *localHandler) killByIDs(s *session, args [][]byte) (killed int64) {
	includeSelf, onlyIDs := parseKillFilter(args)
	if !onlyIDs {
		return 0 // the node has ended them
	}
	ids, _ := parseClientIDs(args)
	for _, id := range ids {
		switch _, found := s.clientRefs.lookup.results()[id]; {
		case !found || id == s.id && !includeSelf:
			continue
		case id == s.id:
			s.closure.reason = closeKilled
			s.upstream.setState(upstreamDead)
		case !l.proxy.loopForClient(id).post(func(l *loop) { l.local.killClient(id) }):
			continue
		}
		killed++
	}
	return killed
}

// killClient closes the client with this id and reports whether there was one.
func (l *localHandler) killClient(id uint64) (found bool) {
	for s := range l.allSessions() {
		if s.id == id {
			l.closeSession(s, closeKilled)
			found = true
		}
	}
	return found
}
