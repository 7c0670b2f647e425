package sentinel

import (
	"context"
	"regexp"
	"strconv"
	"time"

	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// A replica's subscribers get the messages in its replication stream. A partial resynchronization
// only delays them, but a full one skips some, and closes no connection. The selector therefore
// compares each probe of the serving replica with the one before, and counts gaps in View.Gaps.

// StreamPosition is how far a replica had applied a replication stream at some time.
type StreamPosition struct {
	Replica string    `json:"Replica"`
	Stream  string    `json:"Stream"`
	Offset  int64     `json:"Offset"`
	At      time.Time `json:"At"`
}

// countGaps records the probe of a replica that serves, or is about to. A link that stays down counts
// as a gap too, because subscribers cannot tell that from a channel without messages.
func (s *ReplicaSelector) countGaps(ctx context.Context, p machine.Probe, master *View) {
	if !p.HasStream {
		return
	}
	if !p.LinkDown || !master.Serving() || s.receivingAt.IsZero() {
		s.receivingAt = p.StartedAt
	}
	last := s.position.Swap(&StreamPosition{p.Addr, p.History.ID, p.Offset, p.StartedAt})
	if last != nil && !s.continues(ctx, last, p) || p.StartedAt.Sub(s.receivingAt) >= relinkTimeout {
		s.gaps.Add(1)
		s.receivingAt = p.StartedAt
	}
}

// continues reports whether the probed replica has applied every byte of the stream since last.
func (s *ReplicaSelector) continues(ctx context.Context, last *StreamPosition, p machine.Probe) bool {
	switch {
	case p.Addr != last.Replica || p.History.ID != last.Stream: // the end of the old master's stream may be lost
		return false
	case p.Backlog.FirstOffset <= last.Offset+1:
		return true
	}
	return p.Backlog.Full && s.linkPredates(ctx, p.Addr, last.At)
}

var clientAge = regexp.MustCompile(` age=(\d+) `)

// linkPredates reports whether a replica's last full resynchronization was before the given time.
// Redis keeps the client of its master in a partial one. If the node refuses CLIENT LIST, the result
// is true: otherwise no subscriber could stay on a replica with many writes.
func (s *ReplicaSelector) linkPredates(ctx context.Context, addr string, at time.Time) bool {
	var list string
	err := s.tracker.prober.withConn(ctx, addr, func(c *node.Conn) error {
		reply, err := c.Do("CLIENT", "LIST", "TYPE", "master")
		if err == nil {
			list, err = reply.Text()
		}
		return err
	})
	match := clientAge.FindStringSubmatch(list)
	if match == nil {
		return node.Refused(err)
	}
	seconds, _ := strconv.Atoi(match[1])
	return time.Duration(seconds-1)*time.Second >= time.Since(at) // the age is a difference of whole seconds
}
