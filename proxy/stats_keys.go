package proxy

import (
	"context"
	"math/rand/v2"
	"time"

	"holdfast/internal/keysample"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// Keys are sampled when a node's reply arrives, because both sizes are known then. A command whose bytes
// are not retained until then is sampled earlier, without its reply. The functions of the loop in this
// file may be called only while loop.keys is set.

// SampleKeys samples the keys of all clients' commands for the duration d. It keeps no key after it has
// returned. It is safe for concurrent use: a call waits for the previous one, so that the cost does not
// grow. The error is that of ctx.
func (p *Proxy) SampleKeys(ctx context.Context, d time.Duration) (keysample.Report, error) {
	select {
	case p.samplingKeys <- struct{}{}:
		defer func() { <-p.samplingKeys }()
	case <-ctx.Done():
		return keysample.Report{}, ctx.Err()
	}
	survey, startedAt := p.startSampling(), time.Now()
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	p.stopSampling()
	if ctx.Err() != nil {
		return keysample.Report{}, ctx.Err()
	}
	report := survey.Report(time.Since(startedAt))
	for _, lis := range p.listeners {
		if lis.tunnel {
			report.Notes = append(report.Notes, "the keys of listener "+lis.cfg.Address+" are missing, because holdfast does not read commands in mode tunnel")
		}
	}
	return report, nil
}

func (p *Proxy) startSampling() *keysample.Survey {
	var masters []keysample.Master
	for _, m := range p.masters {
		info, _ := m.server.Info()
		masters = append(masters, keysample.Master{Name: m.name, Commands: info.Commands})
	}
	survey := keysample.NewSurvey(masters, len(p.loops), rand.Uint64())
	for i, l := range p.loops {
		l.runSync(func(l *loop) { l.keys = survey.Samplers[i] })
	}
	return survey
}

// stopSampling returns once no loop uses its sampler. A loop that has stopped has dropped its own.
func (p *Proxy) stopSampling() { p.runOnAllLoops(func(l *loop) { l.keys = nil }) }

// keyScope returns where the keys of the command are whose reply is next.
func (l *loop) keyScope(s *session) keysample.Scope {
	queued, _ := s.state.Queued()
	return keysample.Scope{Master: s.backend.master.index, DB: l.keys.SelectedDB(s.state.DB(), queued)}
}

// sampleCommand offers a command, which is empty if it was not retained, and its complete reply.
func (l *loop) sampleCommand(s *session, cmd, reply []byte) {
	if p := l.keys.Draw(len(cmd) + len(reply)); p > 0 && len(cmd) > 0 {
		l.keys.Command(l.keyScope(s), p, cmd, &keysample.Reply{Size: len(reply), Whole: reply})
	}
}

// completeSampledRun is completeRun while keys are sampled. It looks at single commands only if the run has a sample.
func (l *loop) completeSampledRun(s *session, in *replyBuffer, limit int) (count int) {
	if s.pending.Empty() {
		return 0
	}
	cmds, retained := s.pending.Bytes(), len(s.pending.CurrentCommand()) > 0
	count, size := s.pending.PopPlainRun(in.data[in.end:], limit, &in.numWrites)
	cmds, replies := cmds[:len(cmds)-len(s.pending.Bytes())], in.data[in.end:in.end+size]
	if in.end += size; count == 0 || l.keys.Skip(count, len(cmds)+len(replies)) {
		return count
	}
	dropped := 0 // these commands come first
	if !retained {
		dropped = count
		for cmd, rest := keysample.NextCommand(cmds); cmd != nil; cmd, rest = keysample.NextCommand(rest) {
			dropped--
		}
	}
	for i := range count {
		var cmd []byte
		if i >= dropped {
			cmd, cmds = keysample.NextCommand(cmds)
		}
		n := resp.WholeReply(replies)
		l.sampleCommand(s, cmd, replies[:n])
		replies = replies[n:]
	}
	return count
}

// replySample describes the reply that ends with last.
func (l *loop) replySample(u *upstream, last []byte, streamed bool) keysample.Reply {
	if streamed {
		return l.keys.EndReply(u, last)
	}
	return keysample.Reply{Size: len(last), Whole: last}
}

// sampleReply offers the current command of u.session, whose reply ends with last.
func (l *loop) sampleReply(u *upstream, last []byte, streamed bool) {
	s, reply := u.session, l.replySample(u, last, streamed)
	e, cmd := s.pending.Current(), s.pending.CurrentCommand()
	earlier, _ := s.state.Queued() // if one of them changes the connection state
	switch p := l.keys.Draw(len(cmd) + reply.Size); {
	case p == 0 || e.IsInternal() || len(cmd) == 0:
	case e.Kind == command.Exec:
		var queued []byte
		numCounted, stateful := 0, false
		s.state.AllQueued(func(cmd []byte) bool {
			if stateful = stateful || command.KindOf(resp.Name(cmd)).Stateful(); !stateful {
				numCounted++
			}
			queued = append(queued, cmd...)
			return true
		})
		l.keys.Exec(keysample.Scope{Master: s.backend.master.index, DB: s.state.DB()}, p, queued, numCounted, &reply)
	case len(earlier) > 0: // it counts with the EXEC, because finding its database takes a pass over the transaction
	default:
		l.keys.Command(l.keyScope(s), p, cmd, &reply)
	}
}

// samplePartialReply records a part of a streamed reply, other than the last.
func (l *loop) samplePartialReply(u *upstream, part []byte) {
	if u.streamMode != streamNone {
		l.keys.ExtendReply(u, part)
		return
	}
	var name []byte
	if s := u.nextRecipient(); s != nil {
		name = resp.Name(s.oldestCommand())
	}
	l.keys.BeginReply(u, part, command.Is(name, "exec") || keysample.RepliesByKey(name))
}

// sampleBatch offers the commands of b from index first up to the last answered one. last is the end of
// the first one's reply, and run has the replies to the others.
func (l *loop) sampleBatch(b *readBatch, first int, last, run []byte, streamed bool) {
	reply := l.replySample(b.replica.upstream, last, streamed)
	cmds, at := b.cmds, 0
	for i := first; ; i++ {
		if p := l.keys.Draw(reply.Size); p > 0 { // without the request, which would have to be found first
			var cmd []byte
			for ; at <= i; at++ {
				cmd, cmds = keysample.NextCommand(cmds)
			}
			l.keys.Command(l.keyScope(b.session), p, cmd, &reply)
		}
		if len(run) == 0 || i == first && l.keys.Skip(b.answered-first-1, len(run)) {
			return
		}
		reply = keysample.Reply{Size: resp.WholeReply(run)}
		run = run[reply.Size:]
	}
}

// sampleLargeRequest records the start of a streamed command, before it is queued.
func (l *loop) sampleLargeRequest(s *session, start []byte) {
	scope := l.keyScope(s)
	if s.pending != nil && s.pending.Contains(command.Select) {
		for _, cmd := range s.pending.All() {
			scope.DB = l.keys.SelectedDB(scope.DB, cmd)
		}
	}
	l.keys.BeginRequest(s.id, scope, start)
}

// sampleDropped offers the commands whose bytes DropSentBytes is about to drop.
func (l *loop) sampleDropped(s *session) {
	scope := l.keyScope(s)
	for e, cmd := range s.pending.FullySent() {
		switch {
		case e.Kind == command.Select:
			scope.DB = l.keys.SelectedDB(scope.DB, cmd)
		case len(cmd) > 0 && e.MayDropBytes() && !e.IsInternal():
			if p := l.keys.Draw(len(cmd)); p > 0 {
				l.keys.Command(scope, p, cmd, &keysample.Reply{})
			}
		}
	}
}
