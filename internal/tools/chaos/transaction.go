package chaos

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	transferInterval  = 40 * time.Millisecond
	incrementInterval = 30 * time.Millisecond
	// txStepDelay is the pause between the commands of a transaction. It keeps a transaction open
	// most of the time, so that failovers hit every step.
	txStepDelay = 5 * time.Millisecond
)

// transferClient moves amounts between two accounts inside MULTI. Their sum stays 0.
type transferClient struct {
	*client
	ids      idGenerator
	log      *series
	from, to string
}

func newTransferClient(c *client) worker {
	t := &transferClient{client: c, ids: idGenerator{owner: c.name}, log: c.newSeries("list:" + c.name),
		from: "from:" + c.name, to: "to:" + c.name}
	c.invariants = append(c.invariants, t.checkBalance)
	return t
}

func (t *transferClient) run() { t.runEvery(transferInterval, t.step) }

func (t *transferClient) step() {
	id := t.ids.next()
	amount := strconv.Itoa(t.ids.n)
	start := t.elapsed()
	o := t.transact(func(r reply) bool { return r.Kind == '*' && len(r.Elems) == 3 }, [][]string{
		{"DECRBY", t.from, amount},
		{"INCRBY", t.to, amount},
		{"RPUSH", t.log.key, id},
	})
	t.log.record(id, start, t.elapsed(), o)
}

// checkBalance checks the accounts. A partly applied transaction leaves a nonzero sum.
func (t *transferClient) checkBalance(d *finalData) ([]string, error) {
	values, err := d.values("", []string{t.from, t.to})
	if err != nil {
		return nil, err
	}
	from, _ := strconv.Atoi(values[0])
	to, _ := strconv.Atoi(values[1])
	if from+to != 0 {
		return []string{fmt.Sprintf("%s: balances %d and %d do not sum to 0", t.name, from, to)}, nil
	}
	return nil, nil
}

// transact runs commands inside MULTI. Nothing may be applied before EXEC is sent, so any earlier
// error counts as rejected.
func (c *client) transact(isExpected func(reply) bool, commands [][]string) outcome {
	if _, ok := c.query(isOK, "MULTI"); !ok {
		return rejected
	}
	for _, command := range commands {
		time.Sleep(txStepDelay)
		r, ok := c.do(command...)
		switch {
		case !ok:
			return rejected
		case r.IsError():
			c.do("DISCARD")
			return rejected
		case !isQueued(r):
			// The command was executed instead of queued, so the MULTI was lost.
			c.stateLost["MULTI"]++
			c.disconnect()
			return unknown
		}
		c.recordCorrectReply()
	}
	time.Sleep(txStepDelay)
	r, ok := c.do("EXEC")
	if !ok {
		return unknown
	}
	if r.IsError() && hasErrorCode(r.Text, "ERR") {
		c.stateLost["MULTI"]++ // ERR EXEC without MULTI
		c.disconnect()
		return rejected
	}
	return c.classifyReply(r, isExpected, "EXEC")
}

// sharedCounter is a counter that several incrementers update. Each logs the values that it set.
type sharedCounter struct {
	key          string
	incrementers []*incrementer
}

// incrementer increments the counter with WATCH, GET, MULTI, SET and EXEC.
type incrementer struct {
	*client
	counter *sharedCounter
	log     *series
	tries   int
}

func newIncrementer(c *client, counter *sharedCounter) worker {
	i := &incrementer{client: c, counter: counter, log: c.newSeries("list:" + c.name)}
	counter.incrementers = append(counter.incrementers, i)
	if len(counter.incrementers) == 1 {
		c.invariants = append(c.invariants, counter.checkLogs)
	}
	return i
}

func (i *incrementer) run() { i.runEvery(incrementInterval, i.step) }

func (i *incrementer) step() {
	if _, ok := i.query(isOK, "WATCH", i.counter.key); !ok {
		return
	}
	r, ok := i.query(isBulk, "GET", i.counter.key)
	if !ok || !r.Null && r.Int() < 0 {
		if ok {
			i.recordWrongReply(r, "GET "+i.counter.key)
		}
		return
	}
	i.tries++
	value := strconv.FormatInt(max(r.Int(), 0)+1, 10)
	id := value + "." + strconv.Itoa(i.tries) // a value can be retried, but IDs must be unique
	start := i.elapsed()
	aborted := false
	o := i.transact(func(r reply) bool {
		aborted = r.Null
		return r.Null || len(r.Elems) == 2
	}, [][]string{{"SET", i.counter.key, value}, {"RPUSH", i.log.key, id}})
	if aborted {
		o = rejected
	}
	i.log.record(id, start, i.elapsed(), o)
}

// checkLogs checks that the logs together contain every value from 1 to the counter's exactly once.
// Otherwise an update was lost.
func (c *sharedCounter) checkLogs(d *finalData) ([]string, error) {
	values, err := d.values("", []string{c.key})
	if err != nil {
		return nil, err
	}
	count, _ := strconv.Atoi(values[0])
	var logged []int
	for _, inc := range c.incrementers {
		ids, err := d.list("", inc.log.key)
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			value, _, _ := strings.Cut(id, ".")
			n, _ := strconv.Atoi(value)
			logged = append(logged, n)
		}
	}
	return counterConflicts(c.key, count, logged), nil
}

// counterConflicts compares a counter with the logged values.
func counterConflicts(key string, count int, logged []int) (violations []string) {
	slices.Sort(logged)
	for i, n := range logged {
		if i > 0 && logged[i-1] == n {
			violations = append(violations, fmt.Sprintf("%s: %d was set twice: a lost update", key, n))
		}
	}
	logged = slices.Compact(logged)
	if len(logged) != count || count > 0 && (logged[0] != 1 || logged[count-1] != count) {
		violations = append(violations, fmt.Sprintf("%s is %d, but %d distinct values were logged", key, count, len(logged)))
	}
	return violations
}
