package proxy

import (
	"strings"
	"sync"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/sentinel"
)

// TestEachUserIsIntroducedOnce: who may not ask the node for its commands does not try
// again, and the first who may has done it for all.
func TestEachUserIsIntroducedOnce(t *testing.T) {
	onlyShared(t)
	w, a, _ := twoNodes(t)
	var mu sync.Mutex
	var asked []string        // by whom
	users := map[int]string{} // by connection
	seen := func(do func()) {
		mu.Lock()
		defer mu.Unlock()
		do()
	}
	a.Handle("HELLO", func(c *redistest.Conn, args []string) {
		seen(func() {
			if len(args) > 3 {
				users[c.ID()] = args[3]
			}
		})
		c.WriteRaw([]byte(array(bulk("server"), bulk("redis"), bulk("role"), bulk("master"), bulk("id"), integer(c.ID()))))
	})
	a.Handle("AUTH", redistest.OK)
	a.Handle("COMMAND", func(c *redistest.Conn, _ []string) {
		user := ""
		seen(func() {
			user = users[c.ID()]
			asked = append(asked, user)
		})
		if user != "admin" {
			c.WriteError("NOPERM no")
			return
		}
		c.WriteRaw([]byte(array(commandRow("get", "+readonly"))))
	})
	for range 3 {
		for _, user := range []string{"weak", "frail", "admin", "late"} {
			c := w.dial()
			c.want(ok, "AUTH", user, "pw")
			c.want("$-1\r\n", "GET", "k")
			c.close()
		}
	}
	seen(func() {
		if got := strings.TrimSpace(strings.Join(asked, " ")); got != "weak frail admin" {
			t.Errorf("asked as %q", got)
		}
	})
}

// TestNobodyHoldsAnIntroductionUp: while one is tried others wait for it, and go on when
// it has come to nothing.
func TestNobodyHoldsAnIntroductionUp(t *testing.T) {
	in := &serverInfoLoader{}
	one, two := &sentinel.View{Seq: 1}, &sentinel.View{Seq: 2}
	begin := func(v *sentinel.View, user string, wantOver bool, wantWait bool) chan struct{} {
		t.Helper()
		over, wait := in.begin(v, user)
		if over != wantOver || (wait != nil) != wantWait {
			t.Fatalf("%s: over %v, waits %v", user, over, wait != nil)
		}
		return wait
	}
	begin(one, "first", false, false)
	wait := begin(one, "second", false, true)
	in.finish("first", true, true)
	<-wait
	begin(one, "first", true, false)
	begin(one, "second", false, false)
	in.finish("second", false, false) // its connection was lost
	begin(one, "second", false, false)
	in.finish("second", false, true)
	begin(one, "third", true, false)
	begin(two, "first", false, false)
	in.finish("first", false, true)
	begin(one, "late", true, false)
}
