package proxy

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/resp"
)

const numScanElements = 2000

// scanCommandByPrefix maps the name prefix of a collection's elements to the command that scans it,
// without the cursor.
var scanCommandByPrefix = map[string]string{"key": "SCAN", "field": "HSCAN h", "member": "SSCAN s", "scored": "ZSCAN z"}

// fillForScans fills n with elements to scan. Their names are padded with pad bytes.
func fillForScans(t *testing.T, n *redistest.Node, pad int) {
	_, err := n.Do(t.Context(), "EVAL", `for i = 1, tonumber(ARGV[1]) do
		local name = i .. ARGV[2]
		redis.call('SET', 'key' .. name, 1) redis.call('HSET', 'h', 'field' .. name, 1)
		redis.call('SADD', 's', 'member' .. name) redis.call('ZADD', 'z', 1, 'scored' .. name)
	end`, 0, numScanElements, strings.Repeat("x", pad))
	must(t, err)
}

// scanIterator is the client-side state of a scan in progress.
type scanIterator struct {
	t       *testing.T
	prefix  string
	count   int
	inMulti bool
	cursor  string
	seen    map[string]int
}

func newScanIterator(t *testing.T, prefix string, count int) *scanIterator {
	return &scanIterator{t: t, prefix: prefix, count: count, cursor: "0", seen: map[string]int{}}
}

func (sc *scanIterator) request() string {
	return encodeCommand(fmt.Sprint(scanCommandByPrefix[sc.prefix], " ", sc.cursor, " COUNT ", sc.count))
}

// nextPage requests the next page and reports whether more follow.
func (sc *scanIterator) nextPage(c *client) bool {
	if !sc.inMulti {
		c.send(sc.request())
		return sc.recordPage(c.read())
	}
	c.send(encodeCommand("MULTI") + sc.request() + encodeCommand("EXEC"))
	c.expect(ok, queued)
	return sc.recordPage(strings.TrimPrefix(c.read(), "*1\r\n"))
}

func (sc *scanIterator) recordPage(reply string) bool {
	if !strings.HasPrefix(reply, "*2\r\n") {
		sc.t.Fatalf("unexpected scan reply %q", truncateForLog(reply))
	}
	for part := range resp.Elements([]byte(reply)) {
		if cursor, isString := resp.String(part); isString {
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

func (sc *scanIterator) scanHalf(c *client) *scanIterator {
	for sc.nextPage(c) && len(sc.seen) < numScanElements/2 {
	}
	return sc
}

// scanToEnd completes the scan, using the clients in turn, and returns the number of duplicate
// elements.
func (sc *scanIterator) scanToEnd(pool ...*client) (duplicates int) {
	sc.t.Helper()
	for i := 0; sc.nextPage(pool[i%len(pool)]); i++ {
		if i > 4*numScanElements {
			sc.t.Fatal("the scan does not terminate")
		}
	}
	if len(sc.seen) != numScanElements {
		sc.t.Errorf("%s returned %d elements, want %d", scanCommandByPrefix[sc.prefix], len(sc.seen), numScanElements)
	}
	for _, n := range sc.seen {
		duplicates += n - 1
	}
	return duplicates
}

// newScanEnv starts a proxy and two servers that have the same elements in different scan orders.
func newScanEnv(t *testing.T, pad int) (env *testEnv, one, two *redistest.Node) {
	one, two = startRedis(t), startRedis(t)
	fillForScans(t, one, pad)
	fillForScans(t, two, pad)
	return newTestEnv(t, one.Addr, withLongFence), one, two
}

func TestScanAcrossAFailoverReturnsEveryElement(t *testing.T) {
	env, _, two := newScanEnv(t, 0)
	first := env.dial()
	var scans []*scanIterator
	for prefix := range scanCommandByPrefix {
		inMulti := newScanIterator(t, prefix, 70)
		inMulti.inMulti = true
		scans = append(scans, newScanIterator(t, prefix, 100).scanHalf(first), inMulti.scanHalf(first))
	}
	first.close()
	env.switchMaster(two.Addr)
	resp3 := env.dial()
	resp3.doExpectPrefix("%", "HELLO", "3")
	for _, sc := range scans {
		sc.scanToEnd(env.dial(), resp3)
	}
	for prefix := range scanCommandByPrefix {
		if duplicates := newScanIterator(t, prefix, 100).scanToEnd(env.dial(), resp3); duplicates > 0 {
			t.Errorf("a scan started after the failover returned %d duplicates, want 0", duplicates)
		}
	}
}

// TestScanResentToNewMaster covers a scan command that the old master never answered.
func TestScanResentToNewMaster(t *testing.T) {
	env, one, two := newScanEnv(t, 0)
	c := env.dial()
	sc := newScanIterator(t, "key", 100).scanHalf(c)
	before := env.counters().Accepted
	must(t, one.Freeze())
	c.send(sc.request())
	eventually(t, "the command to be sent", func() bool { return env.counters().Accepted > before })
	env.switchMaster(two.Addr)
	sc.recordPage(c.read())
	sc.scanToEnd(c)
}

// TestScanWithLargePages covers pages that are streamed to the client. In a transaction, a stale
// cursor closes the client.
func TestScanWithLargePages(t *testing.T) {
	env, _, two := newScanEnv(t, 1000)
	c := env.dial()
	sc, inMulti := newScanIterator(t, "member", 400).scanHalf(c), newScanIterator(t, "key", 400)
	inMulti.inMulti = true
	inMulti.scanHalf(c)
	env.switchMaster(two.Addr)
	sc.scanToEnd(env.dial(), env.dial(), env.dial(), c)

	c.send(encodeCommand("MULTI") + inMulti.request() + encodeCommand("EXEC"))
	c.expect(ok, queued)
	c.expectClosed()
	inMulti.cursor, inMulti.seen = "0", map[string]int{}
	inMulti.scanToEnd(env.dial())
}

// TestScansWithTheSameCursor covers a new master that returns a cursor that a scan of the old
// master still uses.
func TestScansWithTheSameCursor(t *testing.T) {
	env, _, two := newScanEnv(t, 0)
	c := env.dial()
	var old []*scanIterator
	for pages := range 40 {
		sc := newScanIterator(t, "member", 10)
		for range pages + 1 {
			sc.nextPage(c)
		}
		old = append(old, sc)
	}
	env.switchMaster(two.Addr)
	for pages := range 40 { // These scans are abandoned, so their cursors stay open.
		for sc := newScanIterator(t, "member", 10); pages >= 0; pages-- {
			sc.nextPage(c)
		}
	}
	if duplicates := newScanIterator(t, "member", 10).scanToEnd(c); duplicates > 0 {
		t.Errorf("a new scan returned %d duplicates, want 0", duplicates)
	}
	for _, sc := range old {
		sc.count = 500
		sc.scanToEnd(c)
	}
}

// TestScanThroughTwoProxies alternates between two proxies, so that each sees only some of the
// cursors.
func TestScanThroughTwoProxies(t *testing.T) {
	env, _, two := newScanEnv(t, 0)
	other := newTestEnvWithSentinels(t, env.cfg.Sentinel.Addresses)
	other.inheritedSockets = map[string]*os.File{} // The first environment checks both for leaks.
	other.waitUntilServing(env.masterAddr())
	viaFirst, viaSecond := env.dial(), other.dial()
	if duplicates := newScanIterator(t, "key", 100).scanToEnd(viaFirst, viaSecond); duplicates > 0 {
		t.Errorf("a scan without a failover returned %d duplicates, want 0", duplicates)
	}
	sc := newScanIterator(t, "key", 100).scanHalf(viaFirst)
	env.switchMaster(two.Addr)
	other.waitUntilServing(two.Addr)
	sc.scanToEnd(viaSecond, viaFirst)
	newScanIterator(t, "key", 100).scanToEnd(viaFirst, viaSecond)
}

func TestScanAcrossARestartOfTheMaster(t *testing.T) {
	env, one, _ := newScanEnv(t, 0)
	c := env.dial()
	sc := newScanIterator(t, "key", 100).scanHalf(c)
	env.doOnNode(one, "SAVE")
	oldRunID := env.tracker.View().RunID
	one.Kill()
	must(t, one.Restart(env.ctx, redistest.KeepData))
	defer one.Kill() // must run before the goroutine leak check
	eventually(t, "the restarted master to serve", func() bool { v := env.tracker.View(); return v.Serving() && v.RunID != oldRunID })
	sc.scanToEnd(env.dial())
}

func TestScanAcrossAChangeOfReplica(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 2})
	fillForScans(t, cluster.Nodes[0], 0)
	for _, n := range cluster.Nodes[1:] {
		eventually(t, "the replica to have the elements", func() bool { size, _ := n.Do(t.Context(), "ZCARD", "z"); return size == int64(numScanElements) })
	}
	env := newReplicaRoleEnv(t, cluster, func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Eventual })
	sc := newScanIterator(t, "key", 100).scanHalf(env.dial())
	first := env.waitForServingReplica(cluster, func(*redistest.Node) bool { return true })
	first.Kill()
	env.waitForServingReplica(cluster, func(n *redistest.Node) bool { return n != first })
	sc.scanToEnd(env.dial())
}

// TestCursorsAreUnchangedWithoutFailover checks that clients get the server's own cursors as long
// as the server does not change.
func TestCursorsAreUnchangedWithoutFailover(t *testing.T) {
	env, one, _ := newScanEnv(t, 0)
	c, direct := env.dial(), dialTo(t, one.Addr)
	for sc, more := newScanIterator(t, "key", 100), true; more; {
		direct.send(sc.request())
		c.send(sc.request())
		want := direct.read()
		c.expect(want)
		more = sc.recordPage(want)
	}
}

// TestUnknownCursorAfterReturnToFirstMaster covers a cursor from another process, such as the old
// one during a reload, when the first master has become master again.
func TestUnknownCursorAfterReturnToFirstMaster(t *testing.T) {
	env, one, two := newScanEnv(t, 0)
	env.switchMaster(two.Addr)
	env.dial().doExpect(bulk("1"), "GET", "key1")
	other := newTestEnvWithSentinels(t, env.cfg.Sentinel.Addresses)
	other.inheritedSockets = map[string]*os.File{} // The first environment checks both for leaks.
	other.waitUntilServing(two.Addr)
	sc := newScanIterator(t, "key", 100).scanHalf(other.dial())
	env.switchMaster(one.Addr)
	sc.scanToEnd(env.dial())
}

// TestCursorFromSecondMasterDuringReload covers a failover that is revoked while the new process
// starts. That process has inherited neither the cursor nor the change of server.
func TestCursorFromSecondMasterDuringReload(t *testing.T) {
	env, one, two := newScanEnv(t, 0)
	inherited := env.proxy.Cursors()
	env.switchMaster(two.Addr)
	sc := newScanIterator(t, "key", 100).scanHalf(env.dial())
	env.switchMaster(one.Addr)
	env.runOnLoop(env.proxy.loops[0], func(*loop) { env.proxy.InheritCursors(inherited) })
	sc.scanToEnd(env.dial())
}
