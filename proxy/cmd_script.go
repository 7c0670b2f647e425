package proxy

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/loglimit"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
)

// A script is cached when the node's reply shows that the client may run it. If the pending queue
// does not retain the command until then, because it is streamed or part of a long pipeline, the
// session keeps a copy of the script. ScriptCache.Reserve limits the size of all copies.

// scriptCopies are the copies of one session, by the number of the command; see sessionStats.commands.
type scriptCopies struct{ byCommand map[uint32]*scriptCopy }

// scriptCopy keeps a script in chunks, which are reused. The garbage of a growing slice and of dropped
// copies would be several times the limit.
type scriptCopy struct {
	chunks   [][]byte
	size     int
	received int // less than size while the script is being streamed
	isLoad   bool
}

const scriptChunkSize = 32 << 10

var scriptChunks = sync.Pool{New: func() any { return new([scriptChunkSize]byte) }}

// extend adds the bytes of more that belong to the script. At the limit, it drops the copy.
func (c *scriptCopy) extend(more []byte, cache *connect.ScriptCache) {
	for len(more) > 0 && c.received < c.size {
		offset := c.received % scriptChunkSize
		switch size := min(c.size-c.received, scriptChunkSize); {
		case offset > 0:
		case !cache.Reserve(size, c.size):
			c.drop(cache)
			return
		case size == scriptChunkSize:
			c.chunks = append(c.chunks, scriptChunks.Get().(*[scriptChunkSize]byte)[:])
		default:
			c.chunks = append(c.chunks, make([]byte, size))
		}
		n := copy(c.chunks[len(c.chunks)-1][offset:], more)
		c.received, more = c.received+n, more[n:]
	}
}

func (c *scriptCopy) drop(cache *connect.ScriptCache) {
	for _, chunk := range c.chunks {
		if cache.Release(len(chunk)); len(chunk) == scriptChunkSize {
			scriptChunks.Put((*[scriptChunkSize]byte)(chunk))
		}
	}
	*c = scriptCopy{}
}

// copyScript copies the script of cmd, a command of kind Script that may be incomplete. seq is its
// number.
func (s *session) copyScript(seq uint32, cmd []byte) {
	start, size, isLoad := command.LocateScript(cmd)
	if size == 0 || s.scriptCopy(seq) != nil {
		return
	}
	if s.extras().scripts == nil {
		s.editExtras().scripts = &scriptCopies{map[uint32]*scriptCopy{}}
	}
	s.extra.scripts.byCommand[seq] = &scriptCopy{size: size, isLoad: isLoad}
	s.extendScriptCopy(seq, cmd[start:])
}

// scriptCopy returns the copy for a command, or nil.
func (s *session) scriptCopy(seq uint32) *scriptCopy {
	if copies := s.extras().scripts; copies != nil {
		return copies.byCommand[seq]
	}
	return nil
}

// extendScriptCopy handles more bytes of a command, whose script may be incomplete.
func (s *session) extendScriptCopy(seq uint32, more []byte) {
	if c := s.scriptCopy(seq); c != nil {
		c.extend(more, &s.backend.master.server.Scripts)
	}
}

// copyPendingScripts is called before the pending queue drops the bytes of its commands.
func (s *session) copyPendingScripts() {
	seq := s.stopwatch.answered
	for e, cmd := range s.pending.All() {
		if e.IsInternal() {
			continue
		}
		if seq++; e.Kind == command.Script && len(cmd) > 0 && s.scriptCopy(seq) == nil && !s.backend.master.server.Scripts.Has(cmd) {
			s.copyScript(seq, cmd)
		}
	}
}

// dropScriptCopies drops the copies that no reply has used.
func (s *session) dropScriptCopies() {
	if s.extra == nil || s.extra.scripts == nil {
		return
	}
	for _, c := range s.extra.scripts.byCommand {
		c.drop(&s.backend.master.server.Scripts)
	}
	s.extra.scripts = nil
}

// observeScript updates the cache for the current command, of kind Script. reply is nil if it is not
// an error.
func (s *session) observeScript(reply []byte) {
	cache, seq := &s.backend.master.server.Scripts, s.stopwatch.answered+1
	switch c, cmd := s.scriptCopy(seq), s.pending.CurrentCommand(); {
	case c != nil:
		switch {
		case c.received < c.size:
		case s.state.InMulti() && reply == nil:
			cache.ObserveQueuedScript(bytes.Join(c.chunks, nil), c.isLoad)
		default:
			cache.ObserveScript(bytes.Join(c.chunks, nil), c.isLoad, reply)
		}
		c.drop(cache)
		delete(s.extra.scripts.byCommand, seq)
	case s.state.InMulti() && reply == nil:
		cache.ObserveQueued(cmd)
	default:
		cache.Observe(cmd, reply)
	}
	s.offerScriptLogin()
}

// observeScriptError updates the cache for an error reply to the current command, of any kind.
func (s *session) observeScriptError(e *inflight.Entry, reply []byte) {
	if e.Kind == command.Script || bytes.HasPrefix(reply, []byte("-NOSCRIPT ")) && command.CalledSHA(s.pending.CurrentCommand()) != nil {
		s.observeScript(reply)
	}
}

// watchScripts removes flushed scripts from the master's cache until ctx is done.
func (p *Proxy) watchScripts(ctx context.Context, m *master) {
	connect.WatchScripts(ctx, connect.Spec{
		Purpose: connect.Shared, Plan: connect.Plan{Login: m.scriptLogin}, OwnLogin: m.ownLogin,
		Nodes: p.nodes, Timeout: p.nodeTimeout, Role: m.role, Tracker: m.tracker, Server: &m.server, Restarts: m.restarts,
	})
}

// offerScriptLogin lets holdfast check for flushed scripts with the session's login.
func (s *session) offerScriptLogin() {
	switch cache := &s.backend.master.server.Scripts; {
	case !cache.NeedsLogin() || s.isUnauthenticated():
	case s.state.Identity() == nil:
		cache.OfferLogin(s.listener.upstreamLogin())
	default:
		// An empty password would skip the login. Its user has nopass, and so accepts any other.
		id := s.state.Identity()
		cache.OfferLogin(config.Login{Username: id.User, Password: config.Secret(cmp.Or(id.Pass, "nopass"))})
	}
}

// recordQueued records a command that the node has answered with +QUEUED.
func (l *loop) recordQueued(s *session, e *inflight.Entry) {
	k := e.Kind
	if k == command.Script {
		s.observeScript(nil)
	} else if e.Observe {
		k = command.Script // the result of EXEC shows whether the node has the script of an EVALSHA
		if cmd := s.pending.CurrentCommand(); command.CalledSHA(cmd) == nil {
			s.backend.master.observeSuccess(cmd)
		}
	}
	s.state.Queue(k, s.pending.CurrentCommand(), l.proxy.replayBytes, e.Pin())
}

// logScriptGaps logs the scripts that a new master would lack, unless the last message, at loggedAt,
// is recent. It returns the time of the last message.
func (m *master) logScriptGaps(log zerolog.Logger, loggedAt time.Time) time.Time {
	if time.Since(loggedAt) < loglimit.SameTextInterval {
		return loggedAt
	}
	gaps := m.server.Scripts.TakeGaps()
	if gaps.Dropped == 0 && gaps.Unknown == 0 {
		return loggedAt
	}
	log.Warn().Str("master", m.name).Int("dropped", gaps.Dropped).Int("unknown", gaps.Unknown).Str("sha", gaps.LastSHA).
		Msg("clients use scripts that holdfast does not have; after a failover, EVALSHA gets NOSCRIPT until they are loaded again")
	return time.Now()
}
