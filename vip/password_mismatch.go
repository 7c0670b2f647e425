package vip

import (
	"fmt"
	"net/netip"
	"time"
)

// RFC 3768 discards an advert with another password, so changing it one node at a time makes two
// masters. But if nothing else differs, the sender has this instance's addresses whether or not it
// is ignored. Such an advert therefore counts in the election. That needs no memory of earlier
// passwords, which a restarted node would lack.
//
// Groups that share a router_id stay apart, because their addresses differ. The password never
// stopped an attacker on the link, who can take the addresses by ARP. One behind a router cannot
// read it, so a routed advert without it never displaces a master. It only keeps a backup waiting.

// onOtherPassword handles an advert that differs from this instance only in its password. The
// sender may be keepalived or an earlier release, which discard this node's adverts.
func (m *machine) onOtherPassword(now time.Time, from netip.Addr, a advert, onLink bool) []action {
	m.setTime(now)
	if onLink {
		m.lastPeer = peer{from, a.priority, now}
	}
	switch {
	case m.state == Backup:
		if onLink {
			m.trackTakeoverRequest(from, a.priority)
			m.onAdvertAsBackup(a)
		}
		if a.priority != priorityResign {
			m.resetDownTimer(a.interval) // do not preempt a master that may not step down
		}
	case m.state != Master || !onLink:
	case a.priority != priorityResign && m.staysMaster(from):
		m.detectDualMaster(from, a)
		m.stepDown(a, fmt.Sprintf("released the virtual addresses: %v has another VRRP password, and does not release them", from))
	default:
		m.onAdvertAsMaster(from, a)
	}
	return m.finishInput()
}

// staysMaster reports whether another master has had an interval to step down, and has not.
func (m *machine) staysMaster(other netip.Addr) bool {
	return m.otherMaster.addr == other && m.now.Sub(m.otherMaster.lastAdvertAt) <= 3*m.advertInterval() &&
		m.now.Sub(laterOf(m.otherMasterSince, m.stateSince)) >= m.advertInterval()
}
