package proxy

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"math/bits"
	"strconv"
	"sync"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// A cursor of SCAN, HSCAN, SSCAN or ZSCAN is valid only on the server process that returned it. On
// another server, the scan skips elements. Connection pools pass cursors between connections, so
// holdfast records the server of each open cursor in one table for all clients.
//
// Only the reply shows which server executed a command, so cursors are checked when the reply
// arrives. If the request's cursor was stale, the reply gets a cursor that restarts the scan. That
// cannot be 0, which ends a scan, so it is 0 with a server tag in the high bits. Servers ignore
// those bits (dictScan, hashtableScan). All later cursors of that scan carry the tag, so any
// holdfast process can check them without a table entry.
//
// Some clients keep only 32 bits of a cursor, and so lose the tag. A new scan must not depend on it.
// If its cursor is also open on another server, it gets a variant of that cursor with an entry of its
// own. A variant differs in bits 21 to 30, as far as they are above the size of the hash tables.

const (
	// A server tag occupies bits 36 to 52, which is above any hash table's size and still exact in
	// a float64.
	serverTagShift = 36
	serverTagLimit = 1 << 17
	// noServer differs from the tag of every server.
	noServer = serverTagLimit
	// maxCursors is the maximum number of open cursors recorded per master.
	maxCursors = 1 << 14
	// restartVariant is a variant of cursor 0. It keeps a client that drops the tag from taking a
	// restart for the end of the scan.
	restartVariant = 1 << 30
	maxVariants    = 1 << 10
)

// serverTag returns the tag of a View's server. It is never 0.
func serverTag(v *sentinel.View) uint32 {
	return uint32(checksum(cmp.Or(v.RunID, v.Master))%(serverTagLimit-1)) + 1
}

// checksum returns a hash that is the same in every process.
func checksum(text string) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, text)
	return h.Sum64()
}

// Cursors records the open scans of a master. The JSON keys are part of the handover format.
type Cursors struct {
	First uint32                `json:"First"`          // tag of the only server used so far, or noServer; unknown cursors are attributed to it
	Open  map[uint64]OpenCursor `json:"Open,omitempty"` // by a hash of the cursor, the command and its key
}

// OpenCursor is a cursor that clients have received but not yet used.
type OpenCursor struct {
	Server uint32 `json:"Server"` // tag of the server that returned it
	Scans  uint32 `json:"Scans"`  // number of scans that are at this cursor
}

// cursorTable is a Cursors that all loops share.
type cursorTable struct {
	mu       sync.Mutex
	exported bool   // a new process has a copy, and may miss a later change of server
	largest  uint64 // the largest cursor that a server has returned
	Cursors
}

// scanRequest is a parsed SCAN, HSCAN, SSCAN or ZSCAN command.
type scanRequest struct {
	target string // the command's name and key
	cursor uint64
}

// wildcardCursor is the table entry for all cursors of a target that holdfast forwarded without
// seeing them; see recordUninspected.
const wildcardCursor = 0

func (sc scanRequest) cursorID(cursor uint64) uint64 {
	return checksum(strconv.FormatUint(cursor, 10) + sc.target)
}

// serverTag returns the tag in the request's cursor, or 0 if it has none.
func (sc scanRequest) serverTag() uint64 { return sc.cursor >> serverTagShift }

// parseScan parses a command whose Route has Scans set. A cursor that is not a plain number is
// treated as 0.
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

// recordServer updates First for a server that is now in use. Once there have been two, an unknown
// cursor may come from either, even if the first server returns.
func (c *cursorTable) recordServer(v *sentinel.View) {
	c.mu.Lock()
	defer c.mu.Unlock()
	tag := serverTag(v)
	if c.First != 0 && c.First != tag {
		tag = noServer
	}
	c.First = tag
}

// isValid reports whether the request's cursor belongs to the server. The caller must hold c.mu.
func (c *cursorTable) isValid(sc scanRequest, server uint32) bool {
	switch {
	case sc.cursor == 0 || sc.serverTag() >= serverTagLimit: // no server returns a cursor this large
		return true
	case sc.cursor == restartVariant && c.isIgnored(restartVariant):
		return true
	case sc.serverTag() != 0:
		return sc.serverTag() == uint64(server)
	case c.Open[sc.cursorID(wildcardCursor)].Server == server:
		return true
	}
	return cmp.Or(c.Open[sc.cursorID(sc.cursor)].Server, c.First) == server
}

// put records a cursor. If the table is full, it evicts an arbitrary entry, whose cursor then
// counts as unknown.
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

// translate returns the cursor to send to the client, given that the server replied to sc with
// cursor.
func (c *cursorTable) translate(sc scanRequest, server uint32, cursor uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	tag := uint64(server) << serverTagShift
	c.largest = max(c.largest, cursor)
	if !c.isValid(sc, server) {
		return tag // keep the entry: the client may miss this reply and retry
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
	if sc.serverTag() == uint64(server) {
		return tag | cursor
	}
	variant, recorded := c.recordVariant(sc, server, cursor)
	if !recorded || c.exported && c.First == noServer { // this table, or that of the new process, cannot tell
		return tag | variant
	}
	return variant
}

// recordVariant records and returns the first variant of cursor that no other server has open, which
// is usually cursor itself. The entry of another server must stay, because its scan may continue at any
// time.
func (c *cursorTable) recordVariant(sc scanRequest, server uint32, cursor uint64) (variant uint64, ok bool) {
	for i := range uint32(maxVariants) {
		extra := uint64(bits.Reverse32(i) >> 1) // the highest bits first
		if i > 0 && !c.isIgnored(extra&-extra) {
			break
		}
		id := sc.cursorID(cursor | extra)
		if entry, known := c.Open[id]; !known || entry.Server == server {
			c.put(id, OpenCursor{server, entry.Scans + 1})
			return cursor | extra, true
		}
	}
	return cursor, false
}

// isIgnored reports whether a bit of a cursor is well above the size of the scanned hash tables. A scan
// counts from the highest bit down, so even its first cursors are close to that size.
func (c *cursorTable) isIgnored(bit uint64) bool { return c.largest < bit/8 }

// markRestart adds restartVariant to a result of translate that restarts the scan.
func (c *cursorTable) markRestart(cursor uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cursor%(1<<serverTagShift) == 0 && c.isIgnored(restartVariant) {
		return cursor | restartVariant
	}
	return cursor
}

// recordUninspected is like translate, for a result that is forwarded without being inspected. It
// reports whether the request's cursor was valid.
func (c *cursorTable) recordUninspected(sc scanRequest, server uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isValid(sc, server) {
		return false
	}
	c.put(sc.cursorID(wildcardCursor), OpenCursor{Server: server})
	return true
}

// rewriteCursor checks the cursor in the reply, if cmd is a scan. It needs only the beginning of the reply.
// If the client must get a different cursor, head replaces the first n bytes of the reply;
// otherwise n is 0.
func (u *upstream) rewriteCursor(cmd, reply []byte) (head []byte, n int) {
	rest, isPage := bytes.CutPrefix(reply, []byte("*2\r\n$"))
	_, rest, _ = bytes.Cut(rest, []byte("\r\n"))
	digits, rest, _ := bytes.Cut(rest, []byte("\r\n"))
	cursor, err := strconv.ParseUint(string(digits), 10, 64)
	if !isPage || err != nil || !u.backend.master.route(cmd).UsesCursor {
		return nil, 0
	}
	next := u.backend.master.cursors.translate(parseScan(cmd), serverTag(u.view), cursor)
	if next == cursor {
		return nil, 0
	}
	text := strconv.FormatUint(u.backend.master.cursors.markRestart(next), 10)
	return fmt.Appendf(nil, "*2\r\n$%d\r\n%s\r\n", len(text), text), len(reply) - len(rest)
}

// Cursors returns the open scans of each master, for a handover to a new process.
func (p *Proxy) Cursors() map[string]Cursors {
	byMaster := map[string]Cursors{}
	for _, m := range p.masters {
		m.cursors.mu.Lock()
		byMaster[m.name], m.cursors.exported = Cursors{m.cursors.First, maps.Clone(m.cursors.Open)}, true
		m.cursors.mu.Unlock()
	}
	return byMaster
}

// InheritCursors takes over the open scans of the old process. It must be called before Run.
func (p *Proxy) InheritCursors(byMaster map[string]Cursors) {
	for _, m := range p.masters {
		if c := byMaster[m.name]; c.First != 0 {
			m.cursors.Cursors = c
		}
	}
}
