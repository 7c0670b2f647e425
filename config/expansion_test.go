package config

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
)

func TestExpansionIsBoundedInBytes(t *testing.T) {
	suite.Slow(t)
	suite.NoRace(t)
	long := strings.Repeat("x", 400_000)
	many := func(item string) string { return "[" + strings.Repeat(item+",", 20_000) + "]" }
	for name, c := range map[string]struct{ anchored, use string }{
		"list":      {long, "listeners: {networks: " + many("*a") + "}"},
		"text":      {long, "listeners: " + many("{master: *a}")},
		"password":  {long, "listeners: " + many("{password: *a}")},
		"switch":    {long, "listeners: " + many("{tls: *a}")},
		"section":   {long, "listeners: " + many("{redis: *a}")},
		"number":    {long, "vip: " + many("{priority: *a}")},
		"merge":     {"{master: " + long + "}", "listeners: " + many("{<<: *a}")},
		"key":       {"{? " + strings.Repeat("x.", 200_000) + ": 1}", "listeners: " + many("{<<: *a}")},
		"tag":       {"!" + long + " x", "listeners: " + many("{master: *a}")},
		"mapping":   {"{" + strings.Repeat("k,", 50_000) + "}", "listeners: " + many("{master: *a}")},
		"variable":  {`"${LONG}"`, "listeners: " + many("{master: *a}")},
		"template":  {`"{{ GetPrivateIP }}"`, "listeners: " + many("{address: *a}")},
		"listeners": {"{master: m}", "listeners: " + many("*a")},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse([]byte("x-a: &a "+c.anchored+"\n"+c.use), func(name string) string { return map[string]string{"LONG": long}[name] })
			if err == nil || len(err.Error()) > 200 || !strings.Contains(err.Error(), "aliases") {
				t.Errorf("error = %.300v, want a short error about aliases", err)
			}
		})
	}
}

func TestLargeListSharedByManyListenersLoads(t *testing.T) {
	suite.Slow(t)
	suite.NoRace(t)
	text := "sentinel: {addresses: s}\nx-a: &a ${NET} " + strings.Repeat("2001:db8:1111:2222:3333:4444:5555:6666/128 ", 1000) + "\nlisteners:\n"
	for i := range 100 {
		text += fmt.Sprintf("- {address: ':%d', master: m, networks: *a}\n", 7000+i)
	}
	cfg, err := Parse([]byte(text), func(name string) string { return map[string]string{"NET": "10.0.0.0/8"}[name] })
	if err != nil {
		t.Fatalf("%.300v", err)
	}
	if n := len(cfg.Listeners[99].Networks); n != 1001 {
		t.Errorf("%d networks, want 1001", n)
	}
}
