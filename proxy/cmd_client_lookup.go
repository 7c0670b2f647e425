package proxy

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// CLIENT KILL, UNBLOCK, LIST and TRACKING refer to other clients by id. Those clients may belong to
// other loops, so the session queries all loops and waits for the results.

// clientLookup is a search for the clients that a command refers to.
type clientLookup struct {
	ids          []uint64          // sorted; immutable, because all loops read it
	nodeIDs      map[uint64]uint64 // client id to the node's id of its exclusive upstream, or 0 if it has none; contains only clients that were found
	pendingLoops int               // number of loops that have not reported yet
	used         bool              // the command has been sent
}

// results returns nodeIDs. lookup may be nil.
func (lookup *clientLookup) results() map[uint64]uint64 {
	if lookup == nil {
		return nil
	}
	return lookup.nodeIDs
}

// referencedClient returns the id of the client whose node id appears in a rewritten CLIENT
// command, or 0 if there is none.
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

// parseClientIDs returns the holdfast client ids in a CLIENT command. needsExclusive reports
// whether each of those clients needs an exclusive upstream for the command to work.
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

// parseKillFilter reports whether a CLIENT KILL may close the calling client (includeSelf), and
// whether its only filter is one list of ids (onlyIDs). The node must evaluate any other filter, so
// the clients then need exclusive upstreams.
func parseKillFilter(args [][]byte) (includeSelf, onlyIDs bool) {
	rest := args[2:]
	for ; len(rest) > 1; rest = rest[2:] {
		switch {
		case command.Is(rest[0], "skipme"):
			includeSelf = command.Is(rest[1], "no")
		case command.Is(rest[0], "id") && !onlyIDs:
			for onlyIDs = true; len(rest) > 2 && isNumber(rest[2]); { // Valkey accepts several ids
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

// resolveClientIDs replaces the client ids in a CLIENT command with the node's ids. It returns nil
// if the session must wait for the lookup. A KILL that filters only by id is left unchanged: the
// node checks the permission, and killByIDs closes the clients. killsSelf reports whether the
// command may close the calling client.
func (l *loop) resolveClientIDs(s *session, frame []byte) (cmd []byte, killsSelf bool) {
	args := resp.Args(nil, frame)
	ids, needsExclusive := parseClientIDs(args)
	if len(ids) == 0 {
		return frame, false
	}
	if s.pending == nil && (s.extras().lookup == nil || s.extras().lookup.used) {
		l.startClientLookup(s, ids, needsExclusive)
	}
	if s.pending != nil || s.extras().lookup.pendingLoops > 0 {
		s.in.stalled = true
		return nil, false
	}
	s.extras().lookup.used = true
	isKill := command.Is(args[1], "kill")
	if killsSelf = isKill && slices.Contains(ids, s.id); isKill && !needsExclusive {
		return frame, killsSelf
	}
	words := make([]string, len(args))
	for i, a := range args {
		words[i] = string(a)
		if n, err := strconv.ParseUint(words[i], 10, 64); err == nil && s.extras().lookup.nodeIDs[n] != 0 {
			words[i] = strconv.FormatUint(s.extras().lookup.nodeIDs[n], 10)
		}
	}
	return command.Encode(words...), killsSelf
}

// maxLookupRetries is how many ticks a lookup waits for the clients to get exclusive upstreams.
const maxLookupRetries = 100

// startClientLookup queries all loops for the clients with these ids.
func (l *loop) startClientLookup(s *session, ids []uint64, needsExclusive bool) {
	lookup := &clientLookup{ids: ids, nodeIDs: map[uint64]uint64{}}
	if s.state.InMulti() {
		maps.Copy(lookup.nodeIDs, s.extras().lookup.results()) // the reply to EXEC covers several commands
	}
	s.editExtras().lookup = lookup
	for _, other := range l.proxy.loops {
		report := func(found map[uint64]uint64) {
			l.post(func(l *loop) {
				for id, nodeID := range found {
					lookup.nodeIDs[id] = nodeID
				}
				if lookup.pendingLoops--; lookup.pendingLoops == 0 && s.extras().lookup == lookup && s.phase != phaseClosed {
					s.in.stalled = false
					l.wake(s)
				}
			})
		}
		if other.post(func(other *loop) {
			other.findClients(s.backend.master, ids, needsExclusive, maxLookupRetries, report)
		}) {
			lookup.pendingLoops++
		}
	}
}

// findClients calls report with those of the given clients that belong to this loop and to master
// m. If needsExclusive is set, it pins them and first waits until each has an exclusive upstream.
func (l *loop) findClients(m *master, ids []uint64, needsExclusive bool, retries int, report func(map[uint64]uint64)) {
	found, missing := map[uint64]uint64{}, false
	for s := range l.sessionsOf(l.backends[m.index]) { // clients of other masters are ignored
		if _, named := slices.BinarySearch(ids, s.id); !named {
			continue
		}
		exclusive := s.upstream.isExclusive()
		if found[s.id] = 0; exclusive {
			found[s.id] = s.upstream.id
		}
		if needsExclusive {
			missing = missing || !exclusive
			l.pinForClientCommand(s)
		}
	}
	if !missing || retries == 0 {
		report(found)
		return
	}
	time.AfterFunc(tickInterval, func() {
		if !l.post(func(l *loop) { l.findClients(m, ids, needsExclusive, retries-1, report) }) {
			report(found)
		}
	})
}

// killByIDs closes the clients that a CLIENT KILL selects by id, and returns their number. It is
// called after the node has accepted the command.
func (l *loop) killByIDs(s *session, args [][]byte) (killed int64) {
	includeSelf, onlyIDs := parseKillFilter(args)
	if !onlyIDs {
		return 0 // the node has closed their connections
	}
	ids, _ := parseClientIDs(args)
	for _, id := range ids {
		switch _, found := s.extras().lookup.results()[id]; {
		case !found || id == s.id && !includeSelf:
			continue
		case id == s.id:
			s.closure.reason = closeKilled
			s.upstream.setState(upstreamDead)
		case !l.proxy.loopForClient(id).post(func(l *loop) { l.killClient(id) }):
			continue
		}
		killed++
	}
	return killed
}

// killClient closes the client with this id and reports whether it was found.
func (l *loop) killClient(id uint64) (found bool) {
	for s := range l.allSessions() {
		if s.id == id {
			l.closeSession(s, closeKilled)
			found = true
		}
	}
	return found
}
