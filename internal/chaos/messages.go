package chaos

import (
	"time"
)

const (
	// resubscribeTimeout is how long after an interruption a subscription has to be back.
	resubscribeTimeout = 5 * time.Second
	// disruptionMargin is how long before an interruption was noticed it may already have begun.
	disruptionMargin = 100 * time.Millisecond
)

// deliveryLog is what one subscriber heard of one publisher.
type deliveryLog struct {
	published   []message
	received    []delivery
	disruptions []time.Duration // ascending
}

// deliveryResult is the result.
type deliveryResult struct {
	missed       []int // numbers of messages that were acknowledged after the resubscription, and not delivered
	missedInGap  int   // the others that were acknowledged and not delivered
	duplicates   int
	reordered    int
	neverResumed bool // the subscription never came back
}

// evaluate finds the messages that the subscriber should have been given. After each
// disruption the first message that is delivered shows that the subscription is
// back, and five seconds are too long for that.
func (h deliveryLog) evaluate() (r deliveryResult) {
	delivered := make(map[int]bool)
	for i, a := range h.received {
		if delivered[a.seq] {
			r.duplicates++
		} else if i > 0 && a.seq < h.received[i-1].seq {
			r.reordered++
		}
		delivered[a.seq] = true
	}
	next := 0                     // of h.disruptions
	var disruptedAt time.Duration // the last disruption
	resumed := false              // a message sent since then was delivered
	for _, m := range h.published {
		for next < len(h.disruptions) && h.disruptions[next] <= m.doneAt {
			disruptedAt, resumed = h.disruptions[next], false
			next++
		}
		overdue := m.sentAt > disruptedAt+resubscribeTimeout
		nearDisruption := next < len(h.disruptions) && h.disruptions[next]-m.doneAt < disruptionMargin
		switch {
		case delivered[m.seq]:
			resumed = resumed || m.sentAt >= disruptedAt
		case m.outcome != acked:
		case (resumed || overdue) && !nearDisruption:
			r.missed = append(r.missed, m.seq)
			r.neverResumed = r.neverResumed || !resumed
		default:
			r.missedInGap++
		}
	}
	return r
}

// checkSubscribers judges all subscribers.
func (v *Report) checkSubscribers(clients []*client, t *timeline) {
	for _, p := range clients {
		if p.published == nil {
			continue
		}
		for _, s := range clients {
			if s.topic != p.topic || s == p {
				continue
			}
			v.addDeliveryResult(s.name, deliveryLog{p.published, s.received, t.disruptions(p.disconnects, s.disconnects)}.evaluate())
		}
	}
}

func (v *Report) addDeliveryResult(subscriber string, r deliveryResult) {
	v.MissedMessages += len(r.missed)
	v.GapMessages += r.missedInGap
	v.Duplicates += r.duplicates
	v.Reordered += r.reordered
	if r.neverResumed {
		v.StateLost["subscription"]++
	}
	for _, seq := range r.missed {
		v.addDetail("missed", "%s was never given message %d", subscriber, seq)
	}
}
