package proxy

import (
	"testing"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

func TestMasksDecideOnEveryBit(t *testing.T) {
	masks := []outstanding{bufferedOutput, awaitsReply, blocksOwnOutput, blocksIdle, blocksReplicaRead, blocksSharing, blocksHandover}
	rows := map[outstanding]struct {
		inMasks string // x for each of masks that contains the bit
		set     func(*session)
	}{
		outAtMaster:    {".x.xxx.", func(s *session) { s.pending = &inflight.Queue{} }},
		outAtReplica:   {".xxxx.x", func(s *session) { s.batch = &readBatch{} }},
		outUnconfirmed: {"xx....x", func(s *session) { s.out.unconfirmed = &unconfirmedReplies{} }},
		outUnread:      {"x......", func(s *session) { s.out.buf = []byte("+") }},
		outInput:       {"...x...", func(s *session) { s.in.mayHaveMore = true }},
		outHalfCommand: {"....x.x", func(s *session) { s.in.partial = partialDiscarded }},
		outHalfReply:   {"..x..xx", func(s *session) { s.upstream = &upstream{session: s, streamMode: streamPush} }},
		outTransaction: {"...xxx.", func(s *session) { s.state = &command.State{}; s.state.Begin() }},
		outAbort:       {"....x.x", func(s *session) { s.in.abort.reply = inflight.ReplyHoldExpired }},
		outClosing:     {"...x..x", func(s *session) { s.closure.closing = true }},
	}
	for bit := outstanding(1); bit < outEnd; bit <<= 1 {
		row := rows[bit]
		if len(row.inMasks) != len(masks) {
			t.Fatalf("bit %#x has no row: decide for each mask whether it contains the bit", bit)
		}
		s := &session{}
		row.set(s)
		if got := s.outstanding(); got != bit {
			t.Errorf("outstanding = %#x, want %#x", got, bit)
		}
		for i, mask := range masks {
			if want := row.inMasks[i] == 'x'; s.has(mask) != want {
				t.Errorf("mask %d contains bit %#x: %v, want %v", i, bit, !want, want)
			}
		}
	}
}
