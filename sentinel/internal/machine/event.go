package machine

import (
	"strconv"
	"strings"
	"time"
)

// Event is one message published by a Sentinel. An event can raise a fence or trigger a poll, but
// it never changes the accepted configuration on its own. That takes a polled report or, with
// release: promoted, a probe of the promoted replica.
type Event struct {
	Via        string // address of the watcher that received it
	ID         string // id of the Sentinel that sent it
	ReceivedAt time.Time

	Kind         string // the channel, such as +selected-slave
	Name         string // master name; "" if the event is not about a master
	InstanceType string // "master", "slave" or "sentinel", as in the payload
	Node         string // host:port of the instance, or of the new master for +switch-master; "" if unknown
	Epoch        uint64 // set for +new-epoch
	Notice       bool   // a holdfast has begun a switchover; see notice.go
}

// EventSubscribed is a synthetic event. It signals that a subscription has just started, so earlier
// events may have been missed.
const EventSubscribed = "subscribed"

// ParseEvent parses a message in Sentinel's format (sentinelEvent in sentinel.c).
func ParseEvent(channel, payload string, resolve ResolveFunc) Event {
	e := Event{Kind: channel}
	words := strings.Fields(payload)
	switch {
	case channel == "+new-epoch" && len(words) > 0:
		e.Epoch, _ = strconv.ParseUint(words[0], 10, 64)
	case channel == "+switch-master" && len(words) >= 5:
		// <name> <old ip> <old port> <new ip> <new port>
		e.Name, e.InstanceType, e.Node = words[0], "master", resolve(words[3], words[4])
	case len(words) >= 4 && words[0] == "master":
		// master <name> <ip> <port>
		e.Name, e.InstanceType, e.Node = words[1], words[0], resolve(words[2], words[3])
		e.Notice = channel == "+set" && strings.Join(words[4:], " ") == NoticeSetting
	case len(words) >= 8 && words[4] == "@":
		// slave|sentinel <ip:port or id> <ip> <port> @ <name> <master ip> <master port>
		e.Name, e.InstanceType, e.Node = words[5], words[0], resolve(words[2], words[3])
	}
	return e
}

// failoverState returns the failover-state that a leader's event implies, spelled as in SENTINEL
// MASTER. It returns "" for other events.
func (e Event) failoverState() string {
	switch e.Kind {
	case "+elected-leader":
		return "select_slave"
	case "+selected-slave":
		return "send_slaveof_noone"
	}
	if state, ok := strings.CutPrefix(e.Kind, "+failover-state-"); ok {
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
func (e Event) isSwitch() bool {
	return e.Kind == "+promoted-slave" || e.Kind == "+switch-master"
}

// abortEventPrefix starts the name of every event that ends a failover without a promotion.
const abortEventPrefix = "-failover-abort-"

func (e Event) isAbort() bool { return strings.HasPrefix(e.Kind, abortEventPrefix) }

// needsProbe reports whether the event calls for an immediate probe of the master.
func (e Event) needsProbe() bool {
	switch e.Kind {
	case "+sdown", "+odown", "+reboot", "-role-change":
		return e.InstanceType == "master"
	}
	return false
}
