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

	"holdfast/internal/testkit/respclient"
)

// writeInterval is the time between two writes of the application.
const writeInterval = 10 * time.Millisecond

// replyTimeout is longer than holdfast holds a command while there is no master.
const replyTimeout = 25 * time.Second

// application is a typical client. It connects to the virtual address, appends consecutive numbers
// to a list without retrying any, and reconnects when its connection breaks. It records which
// writes were acknowledged.
type application struct {
	env          *testEnv
	waitReplicas int // if positive, a write counts only once WAIT reports this many replicas
	stop         context.CancelFunc
	done         chan struct{}

	mu        sync.Mutex
	acked     []ackedWrite
	connCount int // connections opened so far
	lastErr   string
	refusals  []string // error replies
}

type ackedWrite struct {
	number int
	at     time.Time
}

// startApplication starts the application and waits for its first writes. It runs until the test
// ends or calls checkNoWritesLost.
func (env *testEnv) startApplication(waitReplicas int) {
	env.Helper()
	ctx, stop := context.WithCancel(context.Background())
	env.app = &application{env: env, waitReplicas: waitReplicas, stop: stop, done: make(chan struct{})}
	go env.app.run(ctx)
	env.Cleanup(func() { stop(); <-env.app.done })
	env.app.awaitProgress()
}

// run writes until ctx is done.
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
			if !conn.broken {
				a.mu.Lock()
				a.refusals = append(a.refusals, err.Error())
				a.mu.Unlock()
			}
		}
		if conn.broken {
			conn.close()
			conn = nil
		}
	}
}

// connection is a client connection to the virtual address.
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

// do sends a command. It returns an error reply as an error.
func (c *connection) do(command ...string) (reply string, err error) {
	r, err := c.Do(command...)
	if c.broken = err != nil; r.IsError() {
		err = fmt.Errorf("%s: %s", command[0], r)
	}
	return r.String(), err
}

// write appends one number and records it if the write is acknowledged.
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
			return fmt.Errorf("WAIT returned %s", line)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.acked = append(a.acked, ackedWrite{number, time.Now()})
	return nil
}

// lastError returns the most recent error, or "" if there was none.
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

// checkNoRefusals checks that no write has received an error reply, such as READONLY.
func (a *application) checkNoRefusals() {
	a.env.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.refusals) > 0 {
		a.env.Errorf("%d writes got an error reply, the first: %s", len(a.refusals), a.refusals[0])
	}
}

// awaitProgress waits until 20 more writes have been acknowledged.
func (a *application) awaitProgress() {
	a.env.Helper()
	written := func() int {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(a.acked)
	}
	before := written()
	a.env.await("application makes progress", func() error {
		if written() < before+20 {
			return errors.New(a.lastError())
		}
		return nil
	})
}

// connectionCount returns the number of connections opened so far.
func (a *application) connectionCount() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.connCount
}

// longestOutage returns the longest interval without an acknowledged write since the given time.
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

// checkNoWritesLost stops the application and checks that the list contains all acknowledged
// writes, in order. Unacknowledged writes may be present too.
func (env *testEnv) checkNoWritesLost(master *machine) {
	env.Helper()
	env.app.stop()
	<-env.app.done
	list, err := master.do(env.redisPort, password, "LRANGE", "ledger", 0, -1).StringSlice()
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
