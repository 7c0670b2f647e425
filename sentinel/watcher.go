package sentinel

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/loglimit"
	"holdfast/node"
)

// overdueShare is the fraction of the timeout after which an answer counts as overdue. Normally
// it takes a millisecond or two.
const overdueShare = 4

// pollDeaf is the polling interval for a Sentinel whose events do not arrive. There are at
// least 100 ms between the election of a leader and the promotion, in which a poll must notice
// it.
const pollDeaf = 50 * time.Millisecond

// pollGap is the minimum time between two polls of one Sentinel, however many events request
// one.
const pollGap = 5 * time.Millisecond

// watcher follows one Sentinel for all masters. It has two connections with a goroutine each:
// one polls, the other receives events.
type watcher struct {
	addr  string
	given bool // configured, and therefore never forgotten
	group *Group
	log   zerolog.Logger
	kick  chan struct{} // requests a poll

	hangUp   atomic.Pointer[context.CancelFunc] // ends the present connections; see redial
	overdue  atomic.Bool                        // the answer to the current poll is late
	listedAs atomic.Pointer[string]             // its id as the registry knows it, also if it has never answered

	asked atomic.Pointer[asked]    // state of the polls, replaced after each
	heard atomic.Pointer[listened] // state of the subscription, replaced after each event
	ear   atomic.Pointer[ear]      // the subscribed connection; nil: there is none, or the kernel cannot be asked about it
}

// asked is the state of the polls.
type asked struct {
	id        string
	run       string         // run id of its process
	remote    netip.AddrPort // the address that answered
	misnamed  bool           // its certificate is not valid for the watched address
	connected bool
	since     time.Time // when connected last changed
	heard     time.Time
	tilt      bool
	err       string
	polls     uint64 // answered
	failures  uint64
	masters   []Report
}

func newWatcher(g *Group, addr string, given bool) *watcher {
	w := &watcher{
		addr: addr, given: given, group: g,
		log:  g.log.With().Str("sentinel", addr).Logger(),
		kick: make(chan struct{}, 1),
	}
	w.asked.Store(new(asked))
	w.heard.Store(new(listened))
	w.listedAs.Store(new(string))
	return w
}

// run watches until ctx ends.
func (w *watcher) run(ctx context.Context) {
	var complaints loglimit.Limit
	for {
		attempt, cancel := context.WithCancel(ctx)
		w.hangUp.Store(&cancel)
		var both sync.WaitGroup
		both.Go(func() { w.poll(attempt, &complaints) })
		both.Go(func() { w.listen(attempt) })
		both.Wait()
		cancel()
		if ctx.Err() != nil {
			return
		}
		w.unsubscribed(errMoved)
		w.lost(errMoved, &complaints)
	}
}

var errMoved = errors.New("its name now resolves to another address")

// redial ends both connections, or the attempts to make them, and connects again at once.
func (w *watcher) redial() {
	if cancel := w.hangUp.Load(); cancel != nil {
		(*cancel)()
	}
}

// answering reports whether the Sentinel answers polls in time.
func (w *watcher) answering() bool { return w.asked.Load().connected && !w.overdue.Load() }

// failed reports whether the last attempt to poll has failed.
func (w *watcher) failed() bool {
	a := w.asked.Load()
	return !a.connected && a.failures > 0
}

// pollNow requests a poll that begins after this call. It does not block.
func (w *watcher) pollNow() {
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

// poll polls until ctx ends, and reconnects as needed.
func (w *watcher) poll(ctx context.Context, complaints *loglimit.Limit) {
	var pace backoff
	for ctx.Err() == nil {
		err := w.polls(ctx, &pace, complaints)
		if ctx.Err() != nil {
			return
		}
		w.lost(err, complaints)
		w.miss(ctx, time.Now())
		pause(ctx, pace.next(err), nil)
	}
}

// polls polls on one connection until it breaks.
func (w *watcher) polls(ctx context.Context, pace *backoff, complaints *loglimit.Limit) error {
	conf := w.group.conf
	c, err := w.group.peers.Connect(ctx, w.addr, conf.Login, time.Duration(conf.Timeout))
	if err != nil {
		return err
	}
	defer c.Close()
	began := time.Now()
	remote, _ := netip.ParseAddrPort(c.RemoteAddr().String())
	id, nameless, err := w.identify(c)
	if err != nil {
		return err
	}
	for {
		answer, err := w.ask(ctx, c, id)
		if err != nil {
			return err
		}
		answer.forbidden, answer.remote = cmp.Or(nameless, answer.forbidden), remote
		pace.held(began)
		if !w.tell(ctx, answer, complaints) {
			w.pollNow()
		}
		pause(ctx, pollGap, nil)
		if !pause(ctx, w.interval()-pollGap, w.kick) {
			return nil
		}
	}
}

// interval returns the time until the next poll.
func (w *watcher) interval() time.Duration {
	usual := time.Duration(w.group.conf.PollInterval)
	if w.hears() {
		return usual
	}
	return min(usual, pollDeaf)
}

// identify asks a Sentinel for its id. It must be called first on every connection, because an
// address may lead to another Sentinel each time. Versions before 6.2 have no id, and an ACL
// may forbid the question; these are identified by their address.
func (w *watcher) identify(c *node.Conn) (id string, nameless, err error) {
	reply, err := c.Ask("SENTINEL", "MYID")
	if node.Refused(err) && (strings.HasPrefix(err.Error(), "ERR ") || strings.HasPrefix(err.Error(), "NOPERM")) {
		return w.addr, forbidden(err), nil
	}
	if err == nil {
		id, err = reply.Text()
	}
	return id, nil, err
}

// answer is the result of one poll.
type answer struct {
	asked     time.Time
	id        string
	remote    netip.AddrPort
	forbidden error // an ACL forbids a question that is not essential
	info      map[string]string
	questions []*question
}

// question is what was asked about one master, with the answers.
type question struct {
	name      string
	unknown   bool     // the Sentinel has no master of that name
	before    []string // host and port of the master
	master    map[string]string
	after     []string // host and port again
	replicas  []map[string]string
	sentinels []map[string]string
	forbidden error // as in answer
}

// questions is the number of commands about one master. The address is requested twice, before
// and after the epoch, so that a change in between cannot combine an old address with a new
// epoch: Sentinel has no MULTI.
const questions = 5

func askAbout(name string) [][]string {
	return [][]string{
		{"SENTINEL", "GET-MASTER-ADDR-BY-NAME", name},
		{"SENTINEL", "MASTER", name},
		{"SENTINEL", "GET-MASTER-ADDR-BY-NAME", name},
		{"SENTINEL", "REPLICAS", name},
		{"SENTINEL", "SENTINELS", name},
	}
}

// read evaluates the answers. It returns an error if an essential question was refused, or if
// an answer is malformed.
func (q *question) read(replies []node.Reply) error {
	var errs [questions]error
	q.before, errs[0] = replies[0].Strings()
	q.master, errs[1] = replies[1].Fields()
	q.after, errs[2] = replies[2].Strings()
	q.replicas, errs[3] = replies[3].Table()
	q.sentinels, errs[4] = replies[4].Table()
	// For an unknown name the address is null, and everything else is an error.
	q.unknown = errs[0] == nil && len(q.before) == 0 || errs[1] != nil && strings.Contains(errs[1].Error(), "No such master")
	for i, err := range errs {
		if err != nil && (!node.Refused(err) || !q.unknown && i < 3) {
			return err
		}
	}
	q.forbidden = cmp.Or(forbidden(errs[3]), forbidden(errs[4]))
	return nil
}

// ask polls once, in one round trip.
func (w *watcher) ask(ctx context.Context, c *node.Conn, id string) (*answer, error) {
	a := &answer{asked: time.Now(), id: id, info: make(map[string]string)}
	overdue := time.AfterFunc(time.Duration(w.group.conf.Timeout)/overdueShare, func() {
		w.overdue.Store(true)
		w.miss(ctx, a.asked)
	})
	defer w.overdue.Store(false)
	defer overdue.Stop()
	commands := [][]string{{"INFO"}}
	for _, name := range w.group.names {
		commands = append(commands, askAbout(name)...)
	}
	replies, err := c.AskAll(commands...)
	if err != nil {
		return nil, err
	}
	err = replies[0].Info(a.info)
	if a.forbidden = forbidden(err); err != nil && !node.Refused(err) {
		return nil, err
	}
	for i, name := range w.group.names {
		q := &question{name: name}
		if err := q.read(replies[1+i*questions:]); err != nil {
			return nil, err
		}
		a.questions = append(a.questions, q)
	}
	return a, nil
}

// tell distributes the result of a poll. It returns false if a master was just changing, so
// that another poll is needed.
func (w *watcher) tell(ctx context.Context, a *answer, complaints *loglimit.Limit) bool {
	last := w.asked.Load()
	next := &asked{
		id: a.id, run: a.info["run_id"], remote: a.remote, connected: true, since: last.since, heard: time.Now(),
		tilt: a.info["sentinel_tilt"] == "1", polls: last.polls + 1, failures: last.failures,
	}
	whole := true
	var peers []member
	for _, q := range a.questions {
		r, err := w.report(ctx, a, q)
		r.heard, r.tilt = next.heard, next.tilt
		if errors.Is(err, errTorn) {
			whole = false
			continue
		}
		if err != nil {
			next.err = err.Error()
			w.complain(complaints, q.name, err)
		} else {
			complaints.Over(q.name)
		}
		peers = append(peers, r.peers...)
		next.masters = append(next.masters, publicReport(q.name, r))
		w.group.trackers[q.name].take(ctx, r)
	}
	if complaints.Over("lost"); !last.connected {
		next.since = next.heard
		w.log.Info().Str("id", a.id).Msg("Sentinel connected")
	}
	if next.tilt != last.tilt {
		w.log.Warn().Bool("tilt", next.tilt).Msg("Sentinel entered or left TILT mode, in which its opinion on down nodes does not count")
	}
	w.asked.Store(next)
	w.group.sight(ctx, sighting{via: w.addr, id: a.id, peers: peers})
	return whole
}

// forbidden returns the error for a question that an ACL forbids. The Sentinel is still
// believed without the answer.
func forbidden(err error) error {
	if err != nil && strings.HasPrefix(err.Error(), "NOPERM") {
		return errors.New(explain(err))
	}
	return nil
}

// errTorn means that the master changed during the poll.
var errTorn = errors.New("the master changed between two replies")

// report combines the answers about one master.
func (w *watcher) report(ctx context.Context, a *answer, q *question) (report, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(w.group.conf.Timeout))
	defer cancel()
	r := report{via: w.addr, id: a.id, run: a.info["run_id"], asked: a.asked}
	if q.unknown {
		r.unknown = true
		return r, fmt.Errorf("the Sentinel has no master named %q", q.name)
	}
	addr := q.before
	if len(addr) != 2 || !slices.Equal(addr, q.after) {
		return r, errTorn
	}
	r.readMaster(q.master)
	r.announced = net.JoinHostPort(addr[0], addr[1])
	var unresolved error
	if r.addr, unresolved = w.group.book.resolve(ctx, addr[0], addr[1]); unresolved != nil {
		r.unresolved, r.own = unresolved.Error(), errors.Is(unresolved, errOwn)
	}
	soon, cancel := context.WithTimeout(ctx, nameWait) // for all names together; missing ones are in the next report
	defer cancel()
	dialable := func(host, port string) string {
		to, err := w.group.book.resolveToo(soon, host, port)
		unresolved = cmp.Or(unresolved, err)
		return to
	}
	r.readReplicas(q.replicas, dialable)
	for _, s := range r.replicas {
		if s.down() || hasFlag(s.Flags, "disconnected") {
			w.group.book.recheck(s.Address)
		}
	}
	r.readPeers(q.sentinels, func(host, port string) string { return w.group.watchedAt(host, port, dialable(host, port)) })
	return r, cmp.Or(unresolved, a.forbidden, q.forbidden)
}

// miss reports that the answer to a poll that began then is overdue, or will not come. The
// timer of a poll calls it on its own goroutine.
func (w *watcher) miss(ctx context.Context, asked time.Time) {
	w.group.reviewNow()
	for _, t := range w.group.trackers {
		t.miss(ctx, w.addr, asked)
	}
}

// lost records a failed poll.
func (w *watcher) lost(err error, complaints *loglimit.Limit) {
	last := *w.asked.Load()
	if last.connected || last.since.IsZero() {
		last.since = time.Now()
	}
	last.connected, last.err = false, explain(err)
	last.misnamed = errors.As(err, new(x509.HostnameError))
	last.failures++
	w.asked.Store(&last)
	w.complain(complaints, "lost", errors.New("not answering: "+last.err))
}

// complain logs a problem with the Sentinel at once, and repeats it seldom.
func (w *watcher) complain(complaints *loglimit.Limit, kind string, err error) {
	complaints.Event(time.Now(), kind, err.Error(), w.log.Warn()).Msg("Sentinel: " + err.Error())
}

// explain describes an error for an operator.
func explain(err error) string {
	text := err.Error()
	switch {
	case strings.Contains(text, "WRONGPASS"), strings.Contains(text, "invalid password"):
		return "the Sentinel refuses the login, see sentinel.username and sentinel.password: " + text
	case strings.Contains(text, "NOAUTH"):
		return "the Sentinel requires a login, see sentinel.password: " + text
	case strings.Contains(text, "NOPERM"):
		return "its ACL forbids this: " + text
	case strings.HasPrefix(text, "ERR unknown command") && strings.Contains(text, "SENTINEL"):
		return "this is a Redis node, not a Sentinel: compare the port"
	case node.Silent(err):
		return "no answer in time" + node.Hint(err)
	}
	return text
}

// backoff returns the pauses between attempts to connect: they double from 50 ms to a second,
// each randomly shortened by up to half.
type backoff struct{ step time.Duration }

// restarting is the pause after a connection was refused: there is no Sentinel. One that is started
// may lead a planned failover, and promote a replica, 0.2 s later.
const restarting = 50 * time.Millisecond

func (b *backoff) next(err error) time.Duration {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return restarting
	}
	b.step = min(max(2*b.step, 50*time.Millisecond), time.Second)
	return b.step/2 + rand.N(b.step/2)
}

// held resets the backoff if the connection has lasted at least as long as the longest pause. A
// server that answers once and closes the connection is thus not called again and again.
func (b *backoff) held(began time.Time) {
	if time.Since(began) >= time.Second {
		b.step = 0
	}
}

// pause waits for d or for wake. It returns false if ctx has ended.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(max(d, 0))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-wake:
	}
	return true
}
