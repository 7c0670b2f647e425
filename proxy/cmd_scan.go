package proxy

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"strconv"
	"sync"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// A cursor of SCAN, HSCAN, SSCAN or ZSCAN is only valid on the server process that returned it; on
// another, the scan skips elements. Pools pass cursors between connections, so holdfast remembers the
// server of each open cursor for all clients.
//
// Only the reply tells which server has executed a command, so cursors are judged there. The reply
// to a stale cursor gets one that starts the scan again. That cannot be 0, which ends a scan, so it is
// 0 with a mark of the server in its high bits. Servers ignore those bits (dictScan, hashtableScan).
// The scan keeps marked cursors to its end, which any holdfast can judge without remembering them.

const (
	// A mark takes bits 36 to 52: above any table's size, and exact in a float64.
	serverTagShift = 36
	serverTagLimit = 1 << 17
	// maxCursors is how many open cursors are remembered for a master.
	maxCursors = 1 << 14
)

// serverTag returns the mark of a View's server. It is never 0.
func serverTag(v *sentinel.View) uint32 {
	return uint32(checksum(cmp.Or(v.RunID, v.Master))%(serverTagLimit-1)) + 1
}

// checksum is the same in every process.
func checksum(text string) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, text)
	return h.Sum64()
}

// Cursors is what a process knows about the open scans of a master. The JSON keys are part of the
// handover format.
type Cursors struct {
	First uint32                `json:"First"`          // the first server that was served; unknown cursors count as its own
	Open  map[uint64]OpenCursor `json:"Open,omitempty"` // by scan.id
}

// OpenCursor is a cursor that clients have received and not used yet.
type OpenCursor struct {
	Server uint32 `json:"Server"`
	Scans  uint32 `json:"Scans"`
}

// cursorTable is Cursors for all loops.
type cursorTable struct {
	mu sync.Mutex
	Cursors
}

// scanRequest is a request for the next page.
type scanRequest struct {
	target string // the command's name and key
	cursor uint64
}

// wildcardCursor stands for the cursors of a key that holdfast has not seen, see cursors.unseen.
const wildcardCursor = 0

func (sc scanRequest) cursorID(cursor uint64) uint64 {
	return checksum(strconv.FormatUint(cursor, 10) + sc.target)
}

// serverTag returns the mark of the request's cursor; 0 if it has none.
func (sc scanRequest) serverTag() uint64 { return sc.cursor >> serverTagShift }

// parseScan parses a command whose Route says Scans. A cursor that is no plain number counts as 0.
func parseScan(cmd []byte) (sc scanRequest) {
	args := resp.Args(nil, cmd)
	cursorArg := 1
	if sc.target = command.Lower(args[0]); sc.target != "scan" && len(args) > 1 {
		sc.target, cursorArg = sc.target+" "+string(args[1]), 2
	}
	if cursorArg < len(args) {
		sc.cursor, _ = strconv.ParseUint(string(bytes.TrimLeft(args[cursorArg], " +")), 10, 64)
	}
	return sc
}

// setFirstServer records the first server.
func (c *cursorTable) setFirstServer(v *sentinel.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.First = cmp.Or(c.First, serverTag(v))
}

// isValid reports whether the request's cursor belongs to the server. The caller holds mu.
func (c *cursorTable) isValid(sc scanRequest, server uint32) bool {
	switch {
	case sc.cursor == 0 || sc.serverTag() >= serverTagLimit: // no server returns the latter
		return true
	case sc.serverTag() != 0:
		return sc.serverTag() == uint64(server)
	case c.Open[sc.cursorID(wildcardCursor)].Server == server:
		return true
	}
	return cmp.Or(c.Open[sc.cursorID(sc.cursor)].Server, c.First) == server
}

// put remembers a cursor. A full table forgets another one, which then counts as unknown.
func (c *cursorTable) put(id uint64, entry OpenCursor) {
	if c.Open == nil {
		c.Open = map[uint64]OpenCursor{}
	}
	if _, known := c.Open[id]; !known && len(c.Open) >= maxCursors {
		for other := range c.Open {
			delete(c.Open, other)
			break
		}
	}
	c.Open[id] = entry
}

// translate returns the cursor for the client, if the server has answered sc with this one.
func (c *cursorTable) translate(sc scanRequest, server uint32, cursor uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	tag := uint64(server) << serverTagShift
	if !c.isValid(sc, server) {
		return tag // the entry stays: the client may not get this reply, and ask again
	}
	if id := sc.cursorID(sc.cursor); sc.cursor != 0 {
		if entry := c.Open[id]; entry.Scans > 1 {
			c.Open[id] = OpenCursor{entry.Server, entry.Scans - 1}
		} else {
			delete(c.Open, id)
		}
	}
	if cursor == 0 || cursor>>serverTagShift != 0 {
		return cursor
	}
	id := sc.cursorID(cursor)
	entry, known := c.Open[id]
	if sc.serverTag() == uint64(server) || known && entry.Server != server { // a stale scan has the same number
		return tag | cursor
	}
	c.put(id, OpenCursor{server, entry.Scans + 1})
	return cursor
}

// recordUninspected is next for a result that is forwarded without being examined. It reports whether the
// request's cursor was valid.
func (c *cursorTable) recordUninspected(sc scanRequest, server uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isValid(sc, server) {
		return false
	}
	c.put(sc.cursorID(wildcardCursor), OpenCursor{Server: server})
	return true
}

// rewriteCursor judges the reply to a scan, of which the beginning is enough. If the client gets another
// cursor, head replaces the first n bytes of the reply; otherwise n is 0.
func (u *upstream) rewriteCursor(cmd, reply []byte) (head []byte, n int) {
	rest, isPage := bytes.CutPrefix(reply, []byte("*2\r\n$"))
	_, rest, _ = bytes.Cut(rest, []byte("\r\n"))
	digits, rest, _ := bytes.Cut(rest, []byte("\r\n"))
	cursor, err := strconv.ParseUint(string(digits), 10, 64)
	if !isPage || err != nil {
		return nil, 0
	}
	next := u.backend.master.cursors.translate(parseScan(cmd), serverTag(u.view), cursor)
	if next == cursor {
		return nil, 0
	}
	text := strconv.FormatUint(next, 10)
	return fmt.Appendf(nil, "*2\r\n$%d\r\n%s\r\n", len(text), text), len(reply) - len(rest)
}

// Cursors returns the open scans of each master, for a successor.
func (p *Proxy) Cursors() map[string]Cursors {
	byMaster := map[string]Cursors{}
	for _, m := range p.masters {
		m.cursors.mu.Lock()
		byMaster[m.name] = Cursors{m.cursors.First, maps.Clone(m.cursors.Open)}
		m.cursors.mu.Unlock()
	}
	return byMaster
}

// InheritCursors continues the open scans of a predecessor. It must be called before Run.
func (p *Proxy) InheritCursors(byMaster map[string]Cursors) {
	for _, m := range p.masters {
		if c := byMaster[m.name]; c.First != 0 {
			m.cursors.Cursors = c
		}
	}
}
