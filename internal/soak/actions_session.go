package soak

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the actions that change a connection's session state.

// doTransaction sends MULTI and ends it with EXEC or DISCARD. EXEC must return the replies of the
// queued commands.
func (k *conn) doTransaction() error {
	steps := append(k.randomPipeline(k.rng.IntN(3)), expect(okReply, "MULTI"))
	before := k.copyValues()
	queued := k.transactionSteps()
	var results []string
	for _, t := range queued {
		results = append(results, t.want)
		steps = append(steps, step{request: t.request, want: status("QUEUED")})
	}
	if k.chance(20) {
		k.values = before // discarded commands have no effect
		steps = append(steps, expect(okReply, "DISCARD"))
	} else {
		steps = append(steps, step{request: request("EXEC"), want: array(results...), dependsOnData: true})
	}
	return k.roundTrip(append(steps, k.randomPipeline(k.rng.IntN(3))...)...)
}

// transactionSteps returns commands whose exact replies are known.
func (k *conn) transactionSteps() (steps []step) {
	for range 1 + k.rng.IntN(5) {
		for _, t := range k.randomCommands() {
			if t.match == nil && !strings.HasPrefix(t.want, "-ERR ") { // such errors may abort the transaction
				steps = append(steps, t)
			}
		}
	}
	return steps
}

func (k *conn) copyValues() map[string]storedValue {
	copied := make(map[string]storedValue, len(k.values))
	for key, v := range k.values {
		copied[key] = v
	}
	return copied
}

// doWatch runs an optimistic transaction. EXEC returns null if another connection changes the
// watched key.
func (k *conn) doWatch() error {
	key := k.randomKey("k")
	steps := []step{expect(okReply, "WATCH", key), k.setKey(k.freshKey("other"), k.token())}
	if v, known := k.lookup(key); known {
		steps = append(steps, expectStored(bulk(v.text), "GET", key))
	}
	switch k.rng.IntN(5) {
	case 0:
		return k.roundTrip(append(steps, expect(okReply, "UNWATCH"))...)
	case 1:
		if err := k.roundTrip(steps...); err != nil {
			return err
		}
		return k.doWatchConflict(key)
	}
	w := k.setKey(key, k.token())
	steps = append(steps, expect(okReply, "MULTI"), step{request: w.request, want: status("QUEUED")},
		step{request: request("EXEC"), want: array(okReply), dependsOnData: true, mayBeNull: true})
	return k.roundTrip(steps...)
}

// doWatchConflict changes the watched key on a second connection and expects EXEC to return null.
func (k *conn) doWatchConflict(key string) error {
	w := k.setKey(key, k.token())
	if err := k.withSecondConn(func(o *conn) error { return o.roundTrip(w) }); err != nil {
		return err
	}
	t := k.token()
	exec := step{request: request("EXEC"), want: k.nullArray(), dependsOnData: true, mayBeNull: true}
	return k.roundTrip(expect(okReply, "MULTI"), step{request: request("ECHO", t), want: status("QUEUED")}, exec)
}

// withSecondConn calls do with a temporary second connection to the same database.
func (k *conn) withSecondConn(do func(*conn) error) error {
	o, err := k.dial()
	if err != nil {
		return k.reportMismatch("cannot open a second connection: %v", err)
	}
	defer o.close(k.chance(50))
	if k.db != 0 {
		if err := o.roundTrip(expect(okReply, "SELECT", fmt.Sprint(k.db))); err != nil {
			return err
		}
		o.db = k.db
	}
	return do(o)
}

func (k *conn) doSelect() error {
	db := k.rng.IntN(4)
	before := k.randomPipeline(k.rng.IntN(4))
	k.db = db
	steps := append(before, expect(okReply, "SELECT", fmt.Sprint(db)))
	steps = append(steps, k.randomPipeline(1+k.rng.IntN(4))...)
	if k.chance(20) {
		steps = append(steps, expectPrefix("-ERR ", "SELECT", k.pick("99", "x")))
	}
	return k.roundTrip(steps...)
}

// doHello selects a random protocol version, which later replies must use.
func (k *conn) doHello() error {
	steps := k.randomPipeline(k.rng.IntN(4))
	k.proto = 2 + k.rng.IntN(2)
	args := []string{"HELLO", fmt.Sprint(k.proto)}
	if k.chance(30) {
		k.user = k.rng.IntN(numUsers + 1)
		args = append(args, "AUTH", k.currentUser(), k.currentPassword())
	}
	if k.chance(30) {
		k.name = k.token()
		args = append(args, "SETNAME", k.name)
	}
	head, proto := "*14\r\n", bulk("proto")+integer(k.proto)
	if k.proto == 3 {
		head = "%7\r\n"
	}
	steps = append(steps, step{request: request(args...), match: func(f string) bool {
		return strings.HasPrefix(f, head) && strings.Contains(f, proto) && strings.Contains(f, bulk("role")+bulk("master"))
	}})
	return k.roundTrip(append(steps, k.randomPipeline(1+k.rng.IntN(4))...)...)
}

func (k *conn) currentUser() string {
	if k.user == 0 {
		return "default"
	}
	return userName(k.user)
}

func (k *conn) currentPassword() string { return password(k.user) }

// doAuth sends AUTH with a correct or a wrong password.
func (k *conn) doAuth() error {
	steps := k.randomPipeline(k.rng.IntN(4))
	if k.chance(30) {
		steps = append(steps, expectPrefix("-WRONGPASS ", "AUTH", userName(1+k.rng.IntN(numUsers)), "wrong"))
	} else {
		k.user = k.rng.IntN(numUsers + 1)
		steps = append(steps, expect(okReply, "AUTH", k.currentUser(), k.currentPassword()), expect(bulk(k.currentUser()), "ACL", "WHOAMI"))
	}
	return k.roundTrip(append(steps, k.randomPipeline(1+k.rng.IntN(4))...)...)
}

func (k *conn) doClientName() error {
	steps := k.randomPipeline(k.rng.IntN(3))
	for range 1 + k.rng.IntN(3) {
		switch k.rng.IntN(3) {
		case 0:
			k.name = k.token()
			steps = append(steps, expect(okReply, "CLIENT", "SETNAME", k.name))
		case 1:
			steps = append(steps, expectPrefix("-ERR Client names ", "CLIENT", "SETNAME", "not "+k.token()))
		}
		steps = append(steps, expect(k.getNameReply(), "CLIENT", "GETNAME"))
	}
	return k.roundTrip(append(steps, k.randomPipeline(k.rng.IntN(3))...)...)
}

func (k *conn) getNameReply() string {
	if k.name == "" {
		return k.null()
	}
	return bulk(k.name)
}

// doPinningCommand sends a command that pins the session to a dedicated upstream, and usually
// undoes that with RESET.
func (k *conn) doPinningCommand() error {
	steps := k.randomPipeline(k.rng.IntN(3))
	switch k.rng.IntN(3) {
	case 0:
		steps = append(steps, k.maybeInline(expectPrefix(":", "CLIENT", "ID")))
	case 1:
		name, db := " name="+k.name+" ", fmt.Sprintf(" db=%d ", k.db)
		user := fmt.Sprintf(" user=%s ", k.currentUser())
		steps = append(steps, step{request: request("CLIENT", "INFO"), match: func(f string) bool {
			return strings.Contains(f, name) && strings.Contains(f, db) && strings.Contains(f, user)
		}})
	case 2:
		steps = append(steps, k.maybeInline(expect(okReply, "CLIENT", "NO-EVICT", "on")))
	}
	steps = append(steps, k.randomPipeline(k.rng.IntN(5))...)
	if k.chance(70) {
		steps = append(steps, expect("+RESET\r\n", "RESET"))
		k.proto, k.db, k.user, k.name = 2, 0, 0, ""
		steps = append(steps, k.randomPipeline(1+k.rng.IntN(5))...)
	}
	return k.roundTrip(steps...)
}

// doSlowRead reads large replies slowly.
func (k *conn) doSlowRead() error {
	if err := k.roundTrip(k.setRandom(200 << 10)); err != nil {
		return err
	}
	k.readDelay = slowReadDelay
	defer func() { k.readDelay = 0 }()
	var steps []step
	for range 10 {
		steps = append(steps, k.get())
	}
	return k.roundTrip(slices.Concat(steps, k.randomPipeline(3))...)
}
