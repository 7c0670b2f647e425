package main

import (
	"context"
	"encoding/json"
	"fmt"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/proxy"
)

// During a drain each event loop stops with its last client, while the other loops keep serving.
func TestClientsAreListedDuringADrain(t *testing.T) {
	node := redistest.New(t, redistest.Options{}).Nodes[0]
	env := startScriptedEnv(t, redistest.NewScriptedSentinel(t), node.Addr, "", "", "drain: {timeout: 1m}")
	if err := env.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := dialChecked(t, env.addr).want("OK", "MULTI")
	if err := env.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := env.AwaitLog(t.Context(), "draining"); err != nil {
		t.Fatal(err)
	}
	second := dialChecked(t, env.addr).want("OK", "MULTI") // served by the other loop
	first.want("", "EXEC")
	if _, err := first.Receive(); err == nil {
		t.Fatal("the first client was not closed")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for range 5 { // the loop stops shortly after its client is closed
		_, body, err := env.Get(ctx, "/clients")
		var all []proxy.ClientStats
		if err == nil {
			err = json.Unmarshal([]byte(body), &all)
		}
		if err != nil || len(all) != 1 || all[0].Address != second.LocalAddr().String() {
			t.Fatalf("%v: %s", err, body)
		}
		_ = rig.Sleep(ctx, 20*time.Millisecond)
	}
	if err := rig.Poll(ctx, 20*time.Millisecond, func() error {
		var st struct{ Listeners []struct{ Commands int } }
		if err := env.Status(ctx, &st); err != nil || st.Listeners[0].Commands != 3 {
			return fmt.Errorf("the commands of the stopped loop are not counted: %+v, %v", st, err)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	second.want("", "EXEC")
}
