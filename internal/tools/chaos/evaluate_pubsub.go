package chaos

import (
	"time"
)

const (
	// resubscribeTimeout is how soon after a disruption a subscription must work again.
	resubscribeTimeout = 5 * time.Second
	// disruptionMargin is how long a disruption may have lasted before it was noticed.
	disruptionMargin = 100 * time.Millisecond
)

// deliveryLog is what one publisher sent and one subscriber received.
type deliveryLog struct {
	published   []message
	received    []delivery
	disruptions []time.Duration // ascending
}

// deliveryResult is the result of evaluating a deliveryLog.
type deliveryResult struct {
	missed       []int // sequence numbers of messages acknowledged after the resubscription but not delivered
	missedInGap  int   // other messages that were acknowledged but not delivered
	duplicates   int
	reordered    int
	neverResumed bool // the subscription was not restored in time
}

// evaluate finds the messages that the subscriber should have received. After a disruption, the
// subscription counts as restored from the first delivered message, or after resubscribeTimeout at
// the latest.
func (l deliveryLog) evaluate() (r deliveryResult) {
	delivered := make(map[int]bool)
	for i, d := range l.received {
		if delivered[d.seq] {
			r.duplicates++
		} else if i > 0 && d.seq < l.received[i-1].seq {
			r.reordered++
		}
		delivered[d.seq] = true
	}
	next := 0                     // index into l.disruptions
	var disruptedAt time.Duration // time of the last disruption
	resumed := false              // a message sent since then was delivered
	for _, m := range l.published {
		for next < len(l.disruptions) && l.disruptions[next] <= m.doneAt {
			disruptedAt, resumed = l.disruptions[next], false
			next++
		}
		overdue := m.sentAt > disruptedAt+resubscribeTimeout
		nearDisruption := next < len(l.disruptions) && l.disruptions[next]-m.doneAt < disruptionMargin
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

// checkSubscribers evaluates every subscriber against its publisher.
func (rep *Report) checkSubscribers(clients []*client, t *timeline) {
	for _, pub := range clients {
		if pub.published == nil {
			continue
		}
		for _, sub := range clients {
			if sub.topic != pub.topic || sub == pub {
				continue
			}
			rep.addDeliveryResult(sub.name, deliveryLog{pub.published, sub.received, t.disruptions(pub.disconnects, sub.disconnects)}.evaluate())
		}
	}
}

func (rep *Report) addDeliveryResult(subscriber string, r deliveryResult) {
	rep.MissedMessages += len(r.missed)
	rep.GapMessages += r.missedInGap
	rep.Duplicates += r.duplicates
	rep.Reordered += r.reordered
	if r.neverResumed {
		rep.StateLost["subscription"]++
	}
	for _, seq := range r.missed {
		rep.addDetail("missed msgs", "%s never received message %d", subscriber, seq)
	}
}
