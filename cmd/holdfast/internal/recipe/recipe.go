// Package recipe writes the configuration of "holdfast init": ordinary keys, chosen for one use and
// one cluster, each with its reason.
package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/configkey"
	"holdfast/internal/plural"
)

// Use is what applications keep in Redis.
type Use string

// The uses.
const (
	Cache    Use = "cache"
	Sessions Use = "sessions"
	Queue    Use = "queue"
)

// Input is what the user has given.
type Input struct {
	Use        Use
	Config     *config.Config
	FindMaster bool                  // the master's name in Config is a placeholder
	OnlyPort   bool                  // the listener's address was given without a host
	IsSet      func(key string) bool // reports whether a flag or variable sets key, even to its default
}

// Result is a configuration, and what the user must know to run it.
type Result struct {
	YAML     string
	Config   *config.Config // what YAML means
	Warnings []string

	Exports   []string // variables that YAML refers to, and that do not have their password yet
	Conflicts []string // variables that must be unset, because YAML contradicts them

	Timeout       time.Duration // the least timeout that applications need
	NeedsPassword bool          // applications must log in
}

// ErrSettings means that the user's settings rule out the recipe.
var ErrSettings = errors.New("init cannot use these settings")

// Make examines the cluster and returns a configuration for it.
func Make(ctx context.Context, in Input) (*Result, error) {
	listeners := in.Config.Listeners
	if len(in.Config.VIP) > 0 || listeners[0].Role != config.RoleMaster || slices.ContainsFunc(listeners[1:], isDataListener) {
		return nil, fmt.Errorf("%w: it begins with one listener for the master; add other listeners and vip afterwards", ErrSettings)
	}
	name := listeners[0].Master
	if in.FindMaster {
		name = ""
	}
	c, err := examine(ctx, in.Config, name)
	if err != nil {
		return nil, err
	}
	return write(in, c, isFree)
}

func isDataListener(l config.Listener) bool { return l.Role != config.RoleSentinel }

// A builder collects the settings of one configuration.
type builder struct {
	Input
	document
	cluster *cluster
	given   []setting // the user's
	ports   *portPicker
}

const listener = configkey.Listener

// write chooses the settings. isFree reports whether this machine can listen on an address.
func write(in Input, c *cluster, isFree func(address string) bool) (*Result, error) {
	given := givenSettings(in.Config, in.IsSet)
	b := &builder{Input: in, cluster: c, given: given, ports: newPortPicker(in.Config, c, isFree)}
	b.set("sentinel.addresses", c.sentinels, "All Sentinels, so that holdfast can start while one is down.")
	b.addLogins()
	address := b.addListener()
	b.addUse()
	for _, s := range given {
		if password, ok := s.value.(config.Secret); ok {
			b.setPassword(s.key, password, "As given to init.")
		} else {
			b.set(s.key, s.value, "As given to init.")
		}
	}
	for i := range in.Config.Listeners[1:] {
		b.replace(fmt.Sprintf("listeners[%d].master", i+1), c.name)
	}
	if in.Use == Queue {
		b.addWorkerListener(address)
	}
	b.addHealth()

	text, err := b.render(fmt.Sprintf("holdfast for %s, on %s and %s.", useNames[in.Use], plural.Count(1+len(c.replicas), "node"), plural.Count(len(c.sentinels), "Sentinel")))
	if err != nil {
		return nil, err
	}
	cfg, err := config.Parse([]byte(text), b.getenv)
	if err != nil {
		return nil, fmt.Errorf("%w for %s:\n%w", ErrSettings, useNames[in.Use], err)
	}
	return &Result{YAML: text, Config: cfg, Warnings: c.warnings, Exports: b.exports(), Conflicts: b.conflicts(text),
		Timeout: timeout(cfg, c.downAfter), NeedsPassword: cfg.Listeners[0].Password != "" || c.needsLogin && !cfg.Listeners[0].Trust}, nil
}

var useNames = map[Use]string{Cache: "a cache", Sessions: "a session store", Queue: "a job queue"}

func (b *builder) isGiven(key string) bool {
	return slices.ContainsFunc(b.given, func(s setting) bool { return s.key == key })
}

// choose sets a key, unless the user has.
func (b *builder) choose(key string, value any, why string) {
	if !b.isGiven(key) {
		b.set(key, value, why)
	}
}

// addLogins writes each password as a reference to its variable.
func (b *builder) addLogins() {
	cfg := b.Config
	const forService = " For a service, use password_file."
	for _, p := range []struct {
		prefix string
		login  config.Login
		why    string
	}{
		{"sentinel.", cfg.Sentinel.Login, "holdfast's login to the Sentinels."},
		{"redis.", cfg.Redis.Login, "holdfast's login to Redis."},
		{"redis.admin.", cfg.Redis.Admin, "The login for holdfast's own commands."},
	} {
		if p.login.Username != "" {
			b.set(p.prefix+"username", p.login.Username, "\"holdfast acl\" prints the rights that this user needs.")
		}
		if p.login.PasswordFile != "" {
			b.set(p.prefix+"password_file", p.login.PasswordFile, p.why)
		} else if p.login.Password != "" {
			b.setPassword(p.prefix+"password", p.login.Password, p.why+forService)
		}
	}
	if b.cluster.needsLogin && cfg.Masters()[cfg.Listeners[0].Master].Password == "" {
		b.setPassword("redis.password", "", "Redis needs a password."+forService)
		b.cluster.warnings = append(b.cluster.warnings, "Redis needs a password, so init could not check holdfast's rights; \"holdfast doctor\" does that")
	}
}

// addListener returns the listener's address.
func (b *builder) addListener() string {
	l := b.Config.Listeners[0]
	restricted := l.Password != "" || l.TLS.ClientCAFile != "" || len(l.Networks) > 0
	open := (b.cluster.isOpen || l.Trust) && !restricted
	host, port := splitAddress(l.Address)
	address, why, isGiven := l.Address, "Where applications connect.", b.isGiven(listener+"address")
	if open && (!isGiven || b.OnlyPort) {
		host, why = "127.0.0.1", "Where applications connect: only from this machine, because they need no password."
		address = net.JoinHostPort(host, strconv.Itoa(port))
	} else if open && !isLoopback(address) {
		b.note("anyone who reaches " + address + " can use Redis without a password")
	}
	if !isGiven {
		if address = b.ports.pick(host, port); !strings.HasSuffix(address, ":6379") {
			why += " Port 6379 is taken."
		}
	} else if !b.ports.isFree(address) {
		b.cluster.warnings = append(b.cluster.warnings, "another program listens on "+address+"; unless that is holdfast, choose another address with --listen")
	}
	b.set(listener+"address", address, why)
	b.set(listener+"master", b.cluster.name, "The master's name in Sentinel.")
	return address
}

// addUse adds the keys that depend on the use.
func (b *builder) addUse() {
	c := b.cluster
	for _, r := range c.replicas {
		if !r.linked {
			b.note(fmt.Sprintf("these settings do not count on replica %s: %s", r.addr, cmp.Or(r.problem, "it is not in sync")))
		}
	}
	if b.Use == Cache {
		b.choose(listener+"fail_fast_after", "2s", "In an outage, commands fail at once, so pages do not hang. A switchover is shorter.")
	}
	acknowledges := b.addAcknowledge()

	const key = "failover.on_crash"
	switch {
	case b.isGiven(key):
	case len(c.candidates()) == 0:
		b.omit(key, "no replica could take over")
	case c.cannotRequest != "":
		b.omit(key, c.cannotRequest)
	case b.Use != Cache && !acknowledges && c.master.appendOnly != "no":
		b.omit(key, "without acknowledge, it could lose writes that a restart with appendonly keeps")
	default:
		b.set(key, config.OnCrashRequest, "Promote a replica at once if the master's process dies, or restarts with less data.")
	}
}

// addAcknowledge reports whether replicas confirm writes.
func (b *builder) addAcknowledge() bool {
	const key = listener + "acknowledge"
	c, item := b.cluster, map[Use]string{Sessions: "login or logout", Queue: "job"}[b.Use]
	given := b.Config.Listeners[0].Acknowledge
	candidates, needed := len(c.candidates()), max(int(given), 1)
	obstacle := c.cannotAcknowledge
	if candidates < needed {
		obstacle = "too few replicas could confirm writes"
	}
	switch {
	case given != config.AckMaster && obstacle != "":
		b.note("acknowledge cannot work yet, because " + obstacle)
		return true
	case given != config.AckMaster:
	case b.isGiven(key), b.Use == Cache:
		return false
	case obstacle != "":
		b.omit(key, obstacle)
		return false
	case len(c.replicas) > 1 && c.prioritiesDiffer():
		b.set(key, "all", "So that a "+item+" survives a crash. The priorities differ, so every replica must have it.")
	default:
		b.set(key, 1, "Reply once a replica has the "+item+", so that it survives a crash.")
	}
	if b.Use == Queue {
		b.choose(key+"_timeout", "10s", "A slow replica delays a job instead of failing it.")
	}
	if candidates == needed {
		b.choose(key+"_without", config.Continue, "After a crash, too few replicas are left. Writes then go on unconfirmed.")
	} else if b.Use == Sessions {
		b.choose(key+"_without", config.Continue, "If no replica is left, users can still log in.")
	}
	return true
}

// omit records that the recipe lacks a key in this cluster.
func (b *builder) omit(key, reason string) {
	b.note(fmt.Sprintf("%s is left out, because %s", strings.TrimPrefix(key, listener), reason))
}

// note adds a warning that also stays in the file.
func (b *builder) note(text string) {
	b.notes = append(b.notes, "Warning: "+text+".")
	b.cluster.warnings = append(b.cluster.warnings, text)
}

// addWorkerListener adds a listener like the first, for workers that exit on an error reply.
func (b *builder) addWorkerListener(first string) {
	prefix := fmt.Sprintf("listeners[%d].", len(b.Config.Listeners))
	b.set(prefix+"address", b.ports.after(first), "Where the workers of Celery and rq fetch jobs. Remove this listener if you use neither.")
	for _, s := range slices.Clone(b.settings) {
		name, ok := strings.CutPrefix(s.key, listener)
		if ok && !strings.HasPrefix(name, "acknowledge") && !slices.Contains([]string{"announce", "max_unreplicated", "on_failure"}, name) {
			b.set(prefix+name, s.value, "As above.")
		}
	}
	b.set(prefix+"on_failure", config.FailWithClose, "These workers reconnect after a closed connection, but exit on an error.")
}

func (b *builder) addHealth() {
	const key = "health.address"
	if address := b.Config.Health.Address; !b.isGiven(key) && !b.ports.isFree(address) {
		b.set(key, b.ports.after(address), "Status, probes and metrics. The default, "+address+", is taken.")
	}
}

// timeout returns a round time that exceeds the longest wait of a command on the first listener.
func timeout(cfg *config.Config, downAfter time.Duration) time.Duration {
	l := cfg.Listeners[0]
	wait := cfg.HoldFor(l).Wait(downAfter)
	failFast := time.Duration(l.FailFastAfter) + 500*time.Millisecond
	if l.Acknowledge != config.AckMaster || l.MaxUnreplicated > 0 {
		failFast *= 2 // for a master, and then for its replicas
	}
	if l.FailFastAfter > 0 {
		wait = min(wait, failFast)
	}
	if l.Acknowledge != config.AckMaster {
		wait += time.Duration(l.AcknowledgeTimeout)
	}
	step := time.Second
	if wait >= 10*time.Second {
		step = 5 * time.Second
	}
	return wait.Truncate(step) + step
}
