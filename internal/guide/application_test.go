//go:build linux

package guide

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast/internal/respclient"
)

// writeInterval is how often the application writes.
const writeInterval = 10 * time.Millisecond

// replyTimeout is longer than holdfast lets a command wait for a master.
const replyTimeout = 25 * time.Second

// application is a client such as applications have: it knows one address, writes
// numbers to a list, each once, and connects again when its connection has ended.
// It notes what was acknowledged to it.
type application struct {
	env          *testEnv
	waitReplicas int // replicas that must have a write for it to count, asked for with WAIT
	stop         context.CancelFunc
	done         chan struct{}

	mu        sync.Mutex
	acked     []ackedWrite
	connCount int    // made
	lastErr   string // trouble
}

type ackedWrite struct {
	number int
	at     time.Time
}

// startApplication has the application begin. It ends with the test, or with lost.
func (env *testEnv) startApplication(waitReplicas int) {
	env.Helper()
	ctx, stop := context.WithCancel(context.Background())
	env.app = &application{env: env, waitReplicas: waitReplicas, stop: stop, done: make(chan struct{})}
	go env.app.run(ctx)
	env.Cleanup(func() { stop(); <-env.app.done })
	env.app.awaitProgress()
}

// run writes until ctx ends.
func (a *application) run(ctx context.Context) {
	defer close(a.done)
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	var conn *connection
	for number := 0; ; {
		select {
		case <-ctx.Done():
			conn.close()
			return
		case <-tick.C:
		}
		var err error
		if conn == nil {
			if conn, err = a.connect(ctx); err != nil {
				a.recordError(err)
				continue
			}
		}
		number++
		if err = a.write(conn, number); err != nil {
			a.recordError(err)
		}
		if conn.broken {
			conn.close()
			conn = nil
		}
	}
}

// connection is one to the address.
type connection struct {
	*respclient.Conn
	broken bool
}

func (a *application) connect(ctx context.Context) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	conn, err := a.env.lan.Client.DialContext(ctx, "tcp", netip.AddrPortFrom(a.env.vip, 6379).String())
	if err != nil {
		return nil, err
	}
	c := &connection{Conn: respclient.New(conn, replyTimeout)}
	if _, err := c.do("AUTH", password); err != nil {
		c.close()
		return nil, err
	}
	a.mu.Lock()
	a.connCount++
	a.mu.Unlock()
	return c, nil
}

func (c *connection) close() {
	if c != nil {
		c.Close()
	}
}

// do sends a command. An error reply is an error.
func (c *connection) do(command ...string) (reply string, err error) {
	r, err := c.Do(command...)
	if c.broken = err != nil; r.Failed() {
		err = fmt.Errorf("%s: %s", command[0], r)
	}
	return r.String(), err
}

// write writes one number, and notes it if it was acknowledged.
func (a *application) write(c *connection, number int) error {
	if _, err := c.do("RPUSH", "ledger", strconv.Itoa(number)); err != nil {
		return err
	}
	if a.waitReplicas > 0 {
		line, err := c.do("WAIT", strconv.Itoa(a.waitReplicas), "1000")
		if err != nil {
			return err
		}
		if n, err := strconv.Atoi(strings.TrimPrefix(line, ":")); err != nil || n < a.waitReplicas {
			return fmt.Errorf("WAIT answered %s", line)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.acked = append(a.acked, ackedWrite{number, time.Now()})
	return nil
}

// lastError is what last went wrong, "" if nothing did.
func (a *application) lastError() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastErr
}

func (a *application) recordError(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lastErr = err.Error()
}

// awaitProgress waits until 20 more writes were acknowledged.
func (a *application) awaitProgress() {
	a.env.Helper()
	written := func() int {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(a.acked)
	}
	before := written()
	a.env.await("the application writes", func() error {
		if written() < before+20 {
			return errors.New(a.lastError())
		}
		return nil
	})
}

// connectionCount is how many it has made.
func (a *application) connectionCount() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.connCount
}

// longestOutage is the longest time without an acknowledgement since then.
func (a *application) longestOutage(since time.Time) (longest time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	last := since
	for _, w := range a.acked {
		if w.at.After(last) {
			longest, last = max(longest, w.at.Sub(last)), w.at
		}
	}
	return max(longest, time.Since(last))
}

// checkNoWritesLost ends the application, and checks that all that was acknowledged is
// there, in order. Numbers that were not may be there, too.
func (env *testEnv) checkNoWritesLost(master *machine) {
	env.Helper()
	env.app.stop()
	<-env.app.done
	list, err := master.do(6380, password, "LRANGE", "ledger", 0, -1).StringSlice()
	env.must(err)
	lost, pos := 0, 0
	for _, w := range env.app.acked {
		for pos < len(list) && list[pos] != strconv.Itoa(w.number) {
			pos++
		}
		if pos == len(list) {
			lost++
			pos = 0
		}
	}
	if lost > 0 || len(env.app.acked) == 0 {
		env.Errorf("%d of %d acknowledged writes are lost", lost, len(env.app.acked))
	}
	env.Logf("%d writes acknowledged, %d in the list, %d connections", len(env.app.acked), len(list), env.app.connCount)
}
