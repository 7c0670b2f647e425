package connect

import (
	"bytes"
	"container/list"
	"crypto/sha1"
	"encoding/hex"
	"iter"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// ScriptCache remembers the scripts that clients have sent to a master. Since Redis 7, scripts are
// not replicated, so a new master would reply NOSCRIPT to an EVALSHA that worked a moment earlier.
// The cached scripts are loaded on it before the first client is attached. The zero value is ready
// to use, and it is safe for concurrent use.
//
// A script is named once a client has used SCRIPT LOAD or EVALSHA for it. The others have limits of
// their own, so that an application that generates scripts for EVAL cannot evict the named ones.
type ScriptCache struct {
	mu       sync.Mutex
	byBody   map[string]*script
	bySHA    map[digest]*script
	named    scriptList
	unnamed  scriptList
	reported map[digest]bool // the scripts that gaps.Unknown has counted
	gaps     ScriptGaps
	loadedOn holder // the process that clients were last attached to
	clock    uint64 // see presence.seen

	reserved atomic.Int64 // see Reserve
	watcher  atomic.Pointer[scriptWatcher]
	logins   scriptLogins
	used     atomic.Bool // a script has been cached
}

// Limits of the cache. The least recently used script is evicted first, but never the only one.
const (
	maxNamedScripts   = 10_000
	maxNamedBytes     = 64 << 20 // also the limit for one script
	maxUnnamedScripts = 1000
	maxUnnamedBytes   = 16 << 20
	maxReported       = 1000
)

type digest [sha1.Size]byte

func (d digest) String() string { return hex.EncodeToString(d[:]) }

func parseDigest(sha []byte) (d digest, ok bool) {
	if len(sha) != 2*len(d) {
		return d, false
	}
	_, err := hex.Decode(d[:], sha)
	return d, err == nil
}

// script is a cached script. body, sum and replicaSHA never change.
type script struct {
	body       string
	sum        digest
	named      bool
	element    *list.Element
	exported   bool
	refusedBy  string // the node that dropped the connection while this script was being loaded
	replicaSHA func() string
	presence
}

// scriptList is a list of scripts, least recently used first.
type scriptList struct {
	list.List
	bytes int
}

// ScriptGaps counts the scripts that clients may call by digest, but that the next master will lack.
type ScriptGaps struct {
	Dropped int    // evicted although named, or too large
	Unknown int    // called successfully, but not in the cache
	LastSHA string // the digest of one of them, if it is known
}

// TakeGaps returns what has been counted since the last call.
func (sc *ScriptCache) TakeGaps() (gaps ScriptGaps) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	gaps, sc.gaps = sc.gaps, ScriptGaps{}
	return gaps
}

// Observe updates the cache for an EVAL, EVALSHA or SCRIPT command. reply is the server's reply, or
// nil if it is known not to be an error.
func (sc *ScriptCache) Observe(cmd, reply []byte) {
	var argBuf [8][]byte
	args := resp.Args(argBuf[:0], cmd)
	switch {
	case len(args) < 2:
	case command.CalledSHA(cmd) != nil:
		if !isError(reply) {
			sc.observeCall(args[1])
		} else if bytes.HasPrefix(reply, []byte("-NOSCRIPT ")) {
			sc.observeNoScript(args[1])
		}
	case !command.Is(args[0], "script"):
		if !isError(reply) || hasValidKeyCount(args) {
			sc.ObserveScript(args[1], false, reply)
		}
	case len(args) == 3 && command.Is(args[1], "load"):
		sc.ObserveScript(args[2], true, reply)
	case command.Is(args[1], "flush") && !isError(reply):
		sc.mu.Lock()
		sc.byBody, sc.bySHA, sc.named, sc.unnamed, sc.reported = nil, nil, scriptList{}, scriptList{}, nil
		sc.mu.Unlock()
	}
}

// ObserveQueued is Observe for a command that the server has queued in a transaction, which may
// become too large to be retained until EXEC. The server has checked the user's permissions, and
// loading the script of a discarded transaction does no harm.
func (sc *ScriptCache) ObserveQueued(cmd []byte) {
	if start, size, isLoad := command.LocateScript(cmd); size > 0 {
		sc.ObserveQueuedScript(cmd[start:start+size], isLoad)
	}
}

// ObserveQueuedScript is ObserveQueued for the script of an EVAL or SCRIPT LOAD.
func (sc *ScriptCache) ObserveQueuedScript(body []byte, isLoad bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if s := sc.addLocked(body, isLoad); s != nil {
		s.queuedAt = time.Now()
	}
}

// ObserveScript is Observe for the script of an EVAL or SCRIPT LOAD. An EVAL that returns an error
// may have been executed, in which case the server has cached its script.
func (sc *ScriptCache) ObserveScript(body []byte, isLoad bool, reply []byte) {
	if !isError(reply) || !isLoad && !isUnauthorized(reply) {
		sc.add(body, isLoad)
	}
}

func isError(reply []byte) bool { return len(reply) > 0 && reply[0] == '-' }

// isUnauthorized reports whether an error leaves open that the user may not run scripts. Another
// user's login would then load a script that this one could call with EVALSHA.
func isUnauthorized(reply []byte) bool {
	return slices.ContainsFunc([]string{"-NOPERM ", "-NOAUTH ", "-ERR Protocol error", "-ERR unknown command"}, func(prefix string) bool {
		return bytes.HasPrefix(reply, []byte(prefix))
	})
}

func hasValidKeyCount(evalArgs [][]byte) bool {
	if len(evalArgs) < 3 {
		return false
	}
	numKeys, err := strconv.Atoi(string(evalArgs[2]))
	return err == nil && numKeys >= 0 && numKeys <= len(evalArgs)-3
}

// Use records that a client calls a script by its digest. It reports whether Observe needs the
// reply, which shows whether the master has the script.
func (sc *ScriptCache) Use(sha []byte) (needsReply bool) {
	sum, ok := parseDigest(sha)
	if !ok {
		return false
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if s := sc.useLocked(sum); s != nil {
		return s.wantsCall || s.missing()
	}
	return !sc.reported[sum]
}

// observeCall records a successful EVALSHA.
func (sc *ScriptCache) observeCall(sha []byte) {
	sum, ok := parseDigest(sha)
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if !ok || sc.reported[sum] {
		return
	}
	if s := sc.useLocked(sum); s != nil {
		sc.seenLocked(s, sc.loadedOn)
		s.calledAt, s.wantsCall = time.Now(), false
		return
	}
	if sc.reported == nil || len(sc.reported) == maxReported {
		sc.reported = map[digest]bool{}
	}
	sc.reported[sum] = true
	sc.gaps.Unknown++
	sc.gaps.LastSHA = sum.String()
}

// ReplicaSuffix is appended to a script that is sent to a replica, to give it another digest.
const ReplicaSuffix = "\n--holdfast"

// ReplicaSHA returns the digest that a cached script has with ReplicaSuffix, or "". Like Body, it counts
// as a use.
func (sc *ScriptCache) ReplicaSHA(sha []byte) string {
	s := sc.lookUp(sha)
	if s == nil {
		return ""
	}
	return s.replicaSHA()
}

// Body returns the cached script with the given SHA1 digest, which is in hexadecimal of either case.
// It counts as a use.
func (sc *ScriptCache) Body(sha []byte) (body string, ok bool) {
	if s := sc.lookUp(sha); s != nil {
		return s.body, true
	}
	return "", false
}

func (sc *ScriptCache) lookUp(sha []byte) *script {
	sum, ok := parseDigest(sha)
	if !ok {
		return nil
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.useLocked(sum)
}

// Has reports whether the master is known to have the script of an EVAL command.
func (sc *ScriptCache) Has(cmd []byte) bool {
	_, body := resp.FirstTwo(cmd)
	return sc.has(body)
}

func (sc *ScriptCache) has(body []byte) bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	s := sc.byBody[string(body)]
	return s != nil && !s.missing()
}

// Reserve accounts for n more bytes of scripts that wait for a reply outside the cache. total is the
// size of the whole script. If a limit is reached, the script counts as dropped, and the result is
// false.
func (sc *ScriptCache) Reserve(n, total int) bool {
	if sc.reserved.Add(int64(n)) <= maxNamedBytes && total <= maxNamedBytes {
		return true
	}
	sc.Release(n)
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.gaps.Dropped++
	return false
}

// Release undoes Reserve.
func (sc *ScriptCache) Release(n int) { sc.reserved.Add(-int64(n)) }

// add caches a script, or records a use if it is cached.
func (sc *ScriptCache) add(body []byte, named bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.addLocked(body, named)
}

// addLocked returns nil for a script that cannot be cached.
func (sc *ScriptCache) addLocked(body []byte, named bool) *script {
	if s := sc.byBody[string(body)]; s != nil {
		sc.touchLocked(s, named)
		sc.seenLocked(s, sc.loadedOn)
		return s
	}
	if len(body) == 0 || len(body) > maxNamedBytes {
		return nil
	}
	if sc.byBody == nil {
		sc.used.Store(true)
		sc.byBody, sc.bySHA = map[string]*script{}, map[digest]*script{}
	}
	s := &script{body: string(body), sum: sha1.Sum(body), named: named}
	s.replicaSHA = sync.OnceValue(func() string { return digest(sha1.Sum([]byte(s.body + ReplicaSuffix))).String() })
	sc.byBody[s.body], sc.bySHA[s.sum] = s, s
	delete(sc.reported, s.sum)
	sc.linkLocked(s)
	sc.seenLocked(s, sc.loadedOn)
	return s
}

// useLocked records a call by digest, and returns the script or nil.
func (sc *ScriptCache) useLocked(sum digest) *script {
	s := sc.bySHA[sum]
	if s != nil {
		sc.touchLocked(s, true)
	}
	return s
}

func (sc *ScriptCache) touchLocked(s *script, named bool) {
	if s.named || !named {
		sc.listOf(s).MoveToBack(s.element)
		return
	}
	sc.unlinkLocked(s)
	s.named, s.exported = true, false
	sc.linkLocked(s)
}

func (sc *ScriptCache) listOf(s *script) *scriptList {
	if s.named {
		return &sc.named
	}
	return &sc.unnamed
}

// linkLocked appends a script to its list, and evicts others to make room.
func (sc *ScriptCache) linkLocked(s *script) {
	l, maxScripts, maxBytes := sc.listOf(s), maxUnnamedScripts, maxUnnamedBytes
	if s.named {
		maxScripts, maxBytes = maxNamedScripts, maxNamedBytes
	}
	s.element = l.PushBack(s)
	for l.bytes += len(s.body); l.Len() > maxScripts || l.bytes > maxBytes && l.Len() > 1; {
		oldest := l.Front().Value.(*script)
		sc.removeLocked(oldest)
		if oldest.named {
			sc.gaps.Dropped++
			sc.gaps.LastSHA = oldest.sum.String()
		}
	}
}

func (sc *ScriptCache) removeLocked(s *script) {
	sc.unlinkLocked(s)
	delete(sc.byBody, s.body)
	delete(sc.bySHA, s.sum)
}

func (sc *ScriptCache) unlinkLocked(s *script) {
	l := sc.listOf(s)
	l.Remove(s.element)
	l.bytes -= len(s.body)
}

// locked yields the scripts, the least valuable first, with the cache locked. The caller may remove
// the current one.
func (sc *ScriptCache) locked() iter.Seq[*script] {
	return func(yield func(*script) bool) {
		sc.mu.Lock()
		defer sc.mu.Unlock()
		for _, l := range []*scriptList{&sc.unnamed, &sc.named} {
			for e := l.Front(); e != nil; {
				s := e.Value.(*script)
				if e = e.Next(); !yield(s) {
					return
				}
			}
		}
	}
}

// All returns the cached scripts, the least valuable first.
func (sc *ScriptCache) All() (bodies []string) {
	for s := range sc.locked() {
		if !s.missing() {
			bodies = append(bodies, s.body)
		}
	}
	return bodies
}

// Add caches a script of unknown origin as a named one, unless it is cached.
func (sc *ScriptCache) Add(body []byte) {
	if !sc.has(body) {
		sc.add(body, true)
	}
}

// Script is a cached script in the handover format.
type Script struct {
	Body  []byte `json:"Body"` // a JSON string could not hold bytes that are not UTF-8
	Named bool   `json:"Named,omitempty"`
}

// Export returns the cached scripts for a new process. If onlyNew is set, it leaves out those that
// an earlier call has returned.
func (sc *ScriptCache) Export(onlyNew bool) (scripts []Script) {
	var selected []script
	for s := range sc.locked() {
		if !s.missing() && (!onlyNew || !s.exported) {
			selected, s.exported = append(selected, *s), true
		}
	}
	for _, s := range selected { // copied without the lock, which every EVALSHA needs
		scripts = append(scripts, Script{[]byte(s.body), s.named})
	}
	return scripts
}

// Import adds the result of the old process's Export.
func (sc *ScriptCache) Import(scripts []Script) {
	for _, s := range scripts {
		sc.add(s.Body, s.Named)
	}
}
