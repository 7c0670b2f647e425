package soak

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the actions that change a connection's session state.

// doTransaction sends MULTI and ends it with EXEC or DISCARD. EXEC must return the replies of the
// queued commands.
func (c *conn) doTransaction() error {
	steps := append(c.randomPipeline(c.rng.IntN(3)), expect(okReply, "MULTI"))
	before := c.copyValues()
	queued := c.transactionSteps()
	var results []string
	for _, st := range queued {
		results = append(results, st.want)
		steps = append(steps, step{request: st.request, want: simpleString("QUEUED")})
	}
	if c.chance(20) {
		c.values = before // discarded commands have no effect
		steps = append(steps, expect(okReply, "DISCARD"))
	} else {
		steps = append(steps, step{request: request("EXEC"), want: array(results...), dependsOnData: true})
	}
	return c.roundTrip(append(steps, c.randomPipeline(c.rng.IntN(3))...)...)
}

// transactionSteps returns commands whose exact replies are known.
func (c *conn) transactionSteps() (steps []step) {
	for range 1 + c.rng.IntN(5) {
		for _, st := range c.randomCommands() {
			if st.match == nil && !strings.HasPrefix(st.want, "-ERR ") { // such errors may abort the transaction
				steps = append(steps, st)
			}
		}
	}
	return steps
}

func (c *conn) copyValues() map[string]storedValue {
	copied := make(map[string]storedValue, len(c.values))
	for key, v := range c.values {
		copied[key] = v
	}
	return copied
}

// doWatch runs an optimistic transaction. EXEC returns null if another connection changes the
// watched key.
func (c *conn) doWatch() error {
	key := c.randomKey("k")
	steps := []step{expect(okReply, "WATCH", key), c.setKey(c.freshKey("other"), c.token())}
	if v, known := c.lookup(key); known {
		steps = append(steps, expectStored(bulk(v.text), "GET", key))
	}
	switch c.rng.IntN(5) {
	case 0:
		return c.roundTrip(append(steps, expect(okReply, "UNWATCH"))...)
	case 1:
		if err := c.roundTrip(steps...); err != nil {
			return err
		}
		return c.doWatchConflict(key)
	}
	w := c.setKey(key, c.token())
	steps = append(steps, expect(okReply, "MULTI"), step{request: w.request, want: simpleString("QUEUED")},
		step{request: request("EXEC"), want: array(okReply), dependsOnData: true, mayBeNull: true})
	return c.roundTrip(steps...)
}

// doWatchConflict changes the watched key on a second connection and expects EXEC to return null.
func (c *conn) doWatchConflict(key string) error {
	w := c.setKey(key, c.token())
	if err := c.withSecondConn(func(second *conn) error { return second.roundTrip(w) }); err != nil {
		return err
	}
	token := c.token()
	exec := step{request: request("EXEC"), want: c.nullArray(), dependsOnData: true, mayBeNull: true}
	return c.roundTrip(expect(okReply, "MULTI"), step{request: request("ECHO", token), want: simpleString("QUEUED")}, exec)
}

// withSecondConn calls do with a temporary second connection to the same database.
func (c *conn) withSecondConn(do func(*conn) error) error {
	second, err := c.dial()
	if err != nil {
		return c.reportMismatch("cannot open a second connection: %v", err)
	}
	defer second.close(c.chance(50))
	if c.db != 0 {
		if err := second.roundTrip(expect(okReply, "SELECT", fmt.Sprint(c.db))); err != nil {
			return err
		}
		second.db = c.db
	}
	return do(second)
}

func (c *conn) doSelect() error {
	db := c.rng.IntN(4)
	before := c.randomPipeline(c.rng.IntN(4))
	c.db = db
	steps := append(before, expect(okReply, "SELECT", fmt.Sprint(db)))
	steps = append(steps, c.randomPipeline(1+c.rng.IntN(4))...)
	if c.chance(20) {
		steps = append(steps, expectPrefix("-ERR ", "SELECT", c.pick("99", "x")))
	}
	return c.roundTrip(steps...)
}

// doHello selects a random protocol version, which later replies must use.
func (c *conn) doHello() error {
	steps := c.randomPipeline(c.rng.IntN(4))
	c.proto = 2 + c.rng.IntN(2)
	args := []string{"HELLO", fmt.Sprint(c.proto)}
	if c.chance(30) {
		c.user = c.rng.IntN(numUsers + 1)
		args = append(args, "AUTH", c.currentUser(), c.currentPassword())
	}
	if c.chance(30) {
		c.name = c.token()
		args = append(args, "SETNAME", c.name)
	}
	head, proto := "*14\r\n", bulk("proto")+integer(c.proto)
	if c.proto == 3 {
		head = "%7\r\n"
	}
	steps = append(steps, step{request: request(args...), match: func(f string) bool {
		return strings.HasPrefix(f, head) && strings.Contains(f, proto) && strings.Contains(f, bulk("role")+bulk("master"))
	}})
	return c.roundTrip(append(steps, c.randomPipeline(1+c.rng.IntN(4))...)...)
}

func (c *conn) currentUser() string {
	if c.user == 0 {
		return "default"
	}
	return userName(c.user)
}

func (c *conn) currentPassword() string { return password(c.user) }

// doAuth sends AUTH with a correct or a wrong password.
func (c *conn) doAuth() error {
	steps := c.randomPipeline(c.rng.IntN(4))
	if c.chance(30) {
		steps = append(steps, expectPrefix("-WRONGPASS ", "AUTH", userName(1+c.rng.IntN(numUsers)), "wrong"))
	} else {
		c.user = c.rng.IntN(numUsers + 1)
		steps = append(steps, expect(okReply, "AUTH", c.currentUser(), c.currentPassword()), expect(bulk(c.currentUser()), "ACL", "WHOAMI"))
	}
	return c.roundTrip(append(steps, c.randomPipeline(1+c.rng.IntN(4))...)...)
}

func (c *conn) doClientName() error {
	steps := c.randomPipeline(c.rng.IntN(3))
	for range 1 + c.rng.IntN(3) {
		switch c.rng.IntN(3) {
		case 0:
			c.name = c.token()
			steps = append(steps, expect(okReply, "CLIENT", "SETNAME", c.name))
		case 1:
			steps = append(steps, expectPrefix("-ERR Client names ", "CLIENT", "SETNAME", "not "+c.token()))
		}
		steps = append(steps, expect(c.getNameReply(), "CLIENT", "GETNAME"))
	}
	return c.roundTrip(append(steps, c.randomPipeline(c.rng.IntN(3))...)...)
}

func (c *conn) getNameReply() string {
	if c.name == "" {
		return c.null()
	}
	return bulk(c.name)
}

// doPinningCommand sends a command that pins the session to a dedicated upstream, and usually
// undoes that with RESET.
func (c *conn) doPinningCommand() error {
	steps := c.randomPipeline(c.rng.IntN(3))
	switch c.rng.IntN(3) {
	case 0:
		steps = append(steps, c.maybeInline(expectPrefix(":", "CLIENT", "ID")))
	case 1:
		name, db := " name="+c.name+" ", fmt.Sprintf(" db=%d ", c.db)
		user := fmt.Sprintf(" user=%s ", c.currentUser())
		steps = append(steps, step{request: request("CLIENT", "INFO"), match: func(f string) bool {
			return strings.Contains(f, name) && strings.Contains(f, db) && strings.Contains(f, user)
		}})
	case 2:
		steps = append(steps, c.maybeInline(expect(okReply, "CLIENT", "NO-EVICT", "on")))
	}
	steps = append(steps, c.randomPipeline(c.rng.IntN(5))...)
	if c.chance(70) {
		steps = append(steps, expect("+RESET\r\n", "RESET"))
		c.proto, c.db, c.user, c.name = 2, 0, 0, ""
		steps = append(steps, c.randomPipeline(1+c.rng.IntN(5))...)
	}
	return c.roundTrip(steps...)
}

// doSlowRead reads large replies slowly.
func (c *conn) doSlowRead() error {
	if err := c.roundTrip(c.setRandom(200 << 10)); err != nil {
		return err
	}
	c.readDelay = slowReadDelay
	defer func() { c.readDelay = 0 }()
	var steps []step
	for range 10 {
		steps = append(steps, c.get())
	}
	return c.roundTrip(slices.Concat(steps, c.randomPipeline(3))...)
}
