package sentinel

import (
	"strconv"
	"strings"
	"time"
)

// event is one message published by a Sentinel. Events only save time: what is believed changes
// only with polled reports.
type event struct {
	via        string // the watcher that received it
	id         string // the Sentinel that sent it
	receivedAt time.Time

	kind         string // the channel: +selected-slave
	name         string // the master's name; "" if it concerns no master
	instanceType string // "master", "slave" or "sentinel", as in the payload
	node         string // the instance that it is about, or the new master of +switch-master, as host:port; "" if unknown
	epoch        uint64 // of +new-epoch
}

// eventSubscribed is an event that holdfast generates: the subscription has just begun, and earlier
// events may be lost.
const eventSubscribed = "subscribed"

// parseEvent reads a message in Sentinel's format (sentinelEvent in sentinel.c). dialable returns
// the address for an announced host and port, or "".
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

// failoverState returns the failover-state that an event of a leader implies, as SENTINEL MASTER spells
// it; "" for other events.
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

// isPromotionImminent reports whether a failover at this stage has an elected leader that is about to
// promote a replica, so that nothing new may be written to the old master. The promotion
// follows two ticks of the leader's timer (50 to 100 ms each) after the election. That leaves
// enough time even if the leader is so short of CPU that it sends its events a tick late. The
// stage before, wait_start, is not decisive: a Sentinel that is cut off tries to be elected for
// ever.
func isPromotionImminent(state string) bool {
	switch state {
	case "select_slave", "send_slaveof_noone", "wait_promotion":
		return true
	}
	return false
}

// isSwitch reports whether the event announces a new master. The leader sends +promoted-slave
// when it sees the promotion, and +switch-master only when all replicas follow, up to minutes
// later. The other Sentinels send +switch-master as soon as they learn of it.
func (e event) isSwitch() bool {
	return e.kind == "+promoted-slave" || e.kind == "+switch-master"
}

// abortEventPrefix is the prefix of the event that ends a failover without a promotion.
const abortEventPrefix = "-failover-abort-"

func (e event) isAbort() bool { return strings.HasPrefix(e.kind, abortEventPrefix) }

// needsProbe reports whether the master should be probed at once because of the event.
func (e event) needsProbe() bool {
	switch e.kind {
	case "+sdown", "+odown", "+reboot", "-role-change":
		return e.instanceType == "master"
	}
	return false
}
