package sentinel

import (
	"strconv"
	"strings"
	"time"
)

// event is one message published by a Sentinel. An event can raise a fence or trigger a poll, but
// it never changes the accepted configuration on its own. That takes a polled report or, with
// release: promoted, a probe of the promoted replica.
type event struct {
	via        string // address of the watcher that received it
	id         string // id of the Sentinel that sent it
	receivedAt time.Time

	kind         string // the channel, such as +selected-slave
	name         string // master name; "" if the event is not about a master
	instanceType string // "master", "slave" or "sentinel", as in the payload
	node         string // host:port of the instance, or of the new master for +switch-master; "" if unknown
	epoch        uint64 // set for +new-epoch
}

// eventSubscribed is a synthetic event. It signals that a subscription has just started, so earlier
// events may have been missed.
const eventSubscribed = "subscribed"

// parseEvent parses a message in Sentinel's format (sentinelEvent in sentinel.c).
func parseEvent(channel, payload string, resolve resolveFunc) event {
	e := event{kind: channel}
	words := strings.Fields(payload)
	switch {
	case channel == "+new-epoch" && len(words) > 0:
		e.epoch, _ = strconv.ParseUint(words[0], 10, 64)
	case channel == "+switch-master" && len(words) >= 5:
		// <name> <old ip> <old port> <new ip> <new port>
		e.name, e.instanceType, e.node = words[0], "master", resolve(words[3], words[4])
	case len(words) >= 4 && words[0] == "master":
		// master <name> <ip> <port>
		e.name, e.instanceType, e.node = words[1], words[0], resolve(words[2], words[3])
	case len(words) >= 8 && words[4] == "@":
		// slave|sentinel <ip:port or id> <ip> <port> @ <name> <master ip> <master port>
		e.name, e.instanceType, e.node = words[5], words[0], resolve(words[2], words[3])
	}
	return e
}

// failoverState returns the failover-state that a leader's event implies, spelled as in SENTINEL
// MASTER. It returns "" for other events.
func (e event) failoverState() string {
	switch e.kind {
	case "+elected-leader":
		return "select_slave"
	case "+selected-slave":
		return "send_slaveof_noone"
	}
	if state, ok := strings.CutPrefix(e.kind, "+failover-state-"); ok {
		return strings.ReplaceAll(state, "-", "_")
	}
	return ""
}

// isPromotionImminent reports whether a failover in this state has an elected leader that is about
// to promote a replica, so that writes to the old master must stop. The promotion comes two ticks
// of the leader's timer (50 to 100 ms each) after the election. That leaves enough time even if a
// CPU-starved leader sends its events a tick late. The preceding state, wait_start, does not count,
// because an isolated Sentinel tries to get elected forever.
func isPromotionImminent(state string) bool {
	switch state {
	case "select_slave", "send_slaveof_noone", "wait_promotion":
		return true
	}
	return false
}

// isSwitch reports whether the event announces a new master. The leader sends +promoted-slave when
// it sees the promotion, but +switch-master only when all replicas are reconfigured, which can take
// minutes. The other Sentinels send +switch-master as soon as they learn of the change.
func (e event) isSwitch() bool {
	return e.kind == "+promoted-slave" || e.kind == "+switch-master"
}

// abortEventPrefix starts the name of every event that ends a failover without a promotion.
const abortEventPrefix = "-failover-abort-"

func (e event) isAbort() bool { return strings.HasPrefix(e.kind, abortEventPrefix) }

// needsProbe reports whether the event calls for an immediate probe of the master.
func (e event) needsProbe() bool {
	switch e.kind {
	case "+sdown", "+odown", "+reboot", "-role-change":
		return e.instanceType == "master"
	}
	return false
}
