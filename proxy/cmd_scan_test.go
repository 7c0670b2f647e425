package proxy

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/resp"
)

const scanned = 2000

// scanKinds are the commands before their cursor, by the prefix of their elements.
var scanKinds = map[string]string{"key": "SCAN", "field": "HSCAN h", "member": "SSCAN s", "scored": "ZSCAN z"}

// fillForScans gives a server elements whose names have pad more bytes.
func fillForScans(t *testing.T, n *redistest.Node, pad int) {
	_, err := n.Do(t.Context(), "EVAL", `for i = 1, tonumber(ARGV[1]) do
		local name = i .. ARGV[2]
		redis.call('SET', 'key' .. name, 1) redis.call('HSET', 'h', 'field' .. name, 1)
		redis.call('SADD', 's', 'member' .. name) redis.call('ZADD', 'z', 1, 'scored' .. name)
	end`, 0, scanned, strings.Repeat("x", pad))
	must(t, err)
}

// scanner is an application in the middle of a scan.
type scanner struct {
	t       *testing.T
	prefix  string
	count   int
	inMulti bool
	cursor  string
	seen    map[string]int
}

func newScanner(t *testing.T, prefix string, count int) *scanner {
	return &scanner{t: t, prefix: prefix, count: count, cursor: "0", seen: map[string]int{}}
}

func (sc *scanner) request() string {
	return line(fmt.Sprint(scanKinds[sc.prefix], " ", sc.cursor, " COUNT ", sc.count))
}

// page asks for the next page, and reports whether more follow.
func (sc *scanner) page(c *client) bool {
	if !sc.inMulti {
		c.send(sc.request())
		return sc.take(c.read())
	}
	c.send(line("MULTI") + sc.request() + line("EXEC"))
	c.expect(ok, queued)
	return sc.take(strings.TrimPrefix(c.read(), "*1\r\n"))
}

func (sc *scanner) take(reply string) bool {
	if !strings.HasPrefix(reply, "*2\r\n") {
		sc.t.Fatalf("a scan is answered %q", cropped(reply))
	}
	for part := range resp.Elements([]byte(reply)) {
		if cursor, is := resp.String(part); is {
			sc.cursor = string(cursor)
		}
		for element := range resp.Elements(part) {
			if name, _ := resp.String(element); strings.HasPrefix(string(name), sc.prefix) {
				sc.seen[string(name)]++
			}
		}
	}
	return sc.cursor != "0"
}

func (sc *scanner) toTheMiddle(c *client) *scanner {
	for sc.page(c) && len(sc.seen) < scanned/2 {
	}
	return sc
}

// finish scans to the end, on the connections in turn, and returns how many elements came twice.
func (sc *scanner) finish(pool ...*client) (twice int) {
	sc.t.Helper()
	for i := 0; sc.page(pool[i%len(pool)]); i++ {
		if i > 4*scanned {
			sc.t.Fatal("the scan does not end")
		}
	}
	if len(sc.seen) != scanned {
		sc.t.Errorf("%s returns %d of %d elements", scanKinds[sc.prefix], len(sc.seen), scanned)
	}
	for _, n := range sc.seen {
		twice += n - 1
	}
	return twice
}

// twoFilledServers have the same elements, each in its own order.
func twoFilledServers(t *testing.T, pad int) (w *world, one, two *redistest.Node) {
	one, two = realRedis(t), realRedis(t)
	fillForScans(t, one, pad)
	fillForScans(t, two, pad)
	return newWorld(t, one.Addr, longFence), one, two
}

func TestScanAcrossAFailoverReturnsEveryElement(t *testing.T) {
	w, _, two := twoFilledServers(t, 0)
	first := w.dial()
	var scans []*scanner
	for prefix := range scanKinds {
		inMulti := newScanner(t, prefix, 70)
		inMulti.inMulti = true
		scans = append(scans, newScanner(t, prefix, 100).toTheMiddle(first), inMulti.toTheMiddle(first))
	}
	first.close()
	w.move(two.Addr)
	resp3 := w.dial()
	resp3.wantPrefix("%", "HELLO", "3")
	for _, sc := range scans {
		sc.finish(w.dial(), resp3)
	}
	for prefix := range scanKinds {
		if twice := newScanner(t, prefix, 100).finish(w.dial(), resp3); twice > 0 {
			t.Errorf("a scan that began after the failover returns %d elements twice", twice)
		}
	}
}

// TestScanThatIsSentAgain to the next master, because the first did not answer.
func TestScanThatIsSentAgain(t *testing.T) {
	w, one, two := twoFilledServers(t, 0)
	c := w.dial()
	sc := newScanner(t, "key", 100).toTheMiddle(c)
	before := w.counters().Accepted
	must(t, one.Freeze())
	c.send(sc.request())
	eventually(t, "the command to be sent", func() bool { return w.counters().Accepted > before })
	w.move(two.Addr)
	sc.take(c.read())
	sc.finish(c)
}

// TestScanWithLargePages, which are forwarded while they arrive. In a transaction, a stale cursor
// closes the client.
func TestScanWithLargePages(t *testing.T) {
	w, _, two := twoFilledServers(t, 1000)
	c := w.dial()
	sc, inMulti := newScanner(t, "member", 400).toTheMiddle(c), newScanner(t, "key", 400)
	inMulti.inMulti = true
	inMulti.toTheMiddle(c)
	w.move(two.Addr)
	sc.finish(w.dial(), w.dial(), w.dial(), c)

	c.send(line("MULTI") + inMulti.request() + line("EXEC"))
	c.expect(ok, queued)
	c.expectEnd()
	inMulti.cursor, inMulti.seen = "0", map[string]int{}
	inMulti.finish(w.dial())
}

// TestScansWithTheSameCursor: the new master returns a number that a scan of the old one still has.
func TestScansWithTheSameCursor(t *testing.T) {
	w, _, two := twoFilledServers(t, 0)
	c := w.dial()
	var old []*scanner
	for pages := range 40 {
		sc := newScanner(t, "member", 10)
		for range pages + 1 {
			sc.page(c)
		}
		old = append(old, sc)
	}
	w.move(two.Addr)
	for pages := range 40 { // abandoned, so that their cursors stay open
		for sc := newScanner(t, "member", 10); pages >= 0; pages-- {
			sc.page(c)
		}
	}
	if twice := newScanner(t, "member", 10).finish(c); twice > 0 {
		t.Errorf("a new scan returns %d elements twice", twice)
	}
	for _, sc := range old {
		sc.count = 500
		sc.finish(c)
	}
}

// TestScanThroughTwoProxies, of which each has seen only some of the cursors.
func TestScanThroughTwoProxies(t *testing.T) {
	w, _, two := twoFilledServers(t, 0)
	other := watch(t, w.cfg.Sentinel.Addresses)
	other.inherits = map[string]*os.File{} // the first looks for the leaks of both
	other.serving(w.master())
	here, there := w.dial(), other.dial()
	if twice := newScanner(t, "key", 100).finish(here, there); twice > 0 {
		t.Errorf("without a failover, %d elements come twice", twice)
	}
	sc := newScanner(t, "key", 100).toTheMiddle(here)
	w.move(two.Addr)
	other.serving(two.Addr)
	sc.finish(there, here)
	newScanner(t, "key", 100).finish(here, there)
}

func TestScanAcrossARestartOfTheMaster(t *testing.T) {
	w, one, _ := twoFilledServers(t, 0)
	c := w.dial()
	sc := newScanner(t, "key", 100).toTheMiddle(c)
	w.do(one, "SAVE")
	was := w.tracker.View().RunID
	one.Kill()
	must(t, one.Restart(w.ctx, redistest.KeepData))
	defer one.Kill() // before the search for leaked goroutines
	eventually(t, "the new process to be served", func() bool { v := w.tracker.View(); return v.Serving() && v.RunID != was })
	sc.finish(w.dial())
}

func TestScanAcrossAChangeOfReplica(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 2})
	fillForScans(t, cluster.Nodes[0], 0)
	for _, n := range cluster.Nodes[1:] {
		eventually(t, "the replica to have the elements", func() bool { n, _ := n.Do(t.Context(), "ZCARD", "z"); return n == int64(scanned) })
	}
	w := newDeputy(t, cluster, func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Eventual })
	sc := newScanner(t, "key", 100).toTheMiddle(w.dial())
	first := w.deputy(cluster, func(*redistest.Node) bool { return true })
	first.Kill()
	w.deputy(cluster, func(n *redistest.Node) bool { return n != first })
	sc.finish(w.dial())
}

// TestCursorsAreTheServers while it stays the same.
func TestCursorsAreTheServers(t *testing.T) {
	w, one, _ := twoFilledServers(t, 0)
	c, direct := w.dial(), dialTo(t, one.Addr)
	for sc, more := newScanner(t, "key", 100), true; more; {
		direct.send(sc.request())
		c.send(sc.request())
		want := direct.read()
		c.expect(want)
		more = sc.take(want)
	}
}
