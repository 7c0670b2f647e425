package acl

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/internal/replicalimit"
	"holdfast/node"
	"holdfast/sentinel"
)

const (
	// MaxAge is how long a list is valid while its node is known to run.
	MaxAge = 2 * time.Second

	pollInterval = 500 * time.Millisecond
	// changeInterval limits the polls after changes, because each reply in a tunnel may be one.
	changeInterval = 20 * time.Millisecond
	// deniedInterval is how long a login is not used after a refusal, which adds to the ACL LOG.
	deniedInterval = 10 * time.Second
)

// Options says which nodes to watch.
type Options struct {
	Nodes    node.Servers
	Timeout  time.Duration
	Login    config.Login // holdfast's own; may be empty
	Fallback config.Login // is tried if Login is refused; may be empty
	// NeedsCertUser is set if clients act as the user of holdfast's certificate, which Login may not be.
	NeedsCertUser bool
	Tracker       interface {
		View() *sentinel.View
		LastServing() *sentinel.MasterStats
	}
}

// Watcher lists the users of a master and, if any of them is restricted, of its replicas. It is safe
// for concurrent use.
type Watcher struct {
	opts      Options
	createdAt time.Time
	changedAt atomic.Int64 // since createdAt
	master    *source
	replicas  atomic.Pointer[map[string]*source]
	login     atomic.Pointer[config.Login] // the last one that could list the master's users
	offers    chan config.Login

	mu       sync.Mutex
	deniedAt map[config.Login]time.Time
}

// source is what is known about one node.
type source struct {
	users           atomic.Pointer[Users]
	denial          atomic.Pointer[string]
	changed, urgent chan struct{}
	stop            context.CancelFunc
}

func newSource() *source {
	return &source{changed: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// NewWatcher returns a Watcher that knows nothing until it runs.
func NewWatcher(opts Options) *Watcher {
	w := &Watcher{opts: opts, createdAt: time.Now(), master: newSource(), offers: make(chan config.Login, 1), deniedAt: map[config.Login]time.Time{}}
	w.changedAt.Store(-1)
	w.replicas.Store(&map[string]*source{})
	w.login.Store(&w.opts.Login)
	return w
}

// Master returns the master's users, or nil if they are unknown or may have changed. The last list
// remains while the master does not answer.
func (w *Watcher) Master() *Users { return w.current(w.master) }

// Replica is like Master for the replica at addr.
func (w *Watcher) Replica(addr string) *Users { return w.current((*w.replicas.Load())[addr]) }

func (w *Watcher) current(s *source) *Users {
	if s != nil {
		if users := s.users.Load(); users != nil && !w.ChangedSince(users.AskedAt) {
			return users
		}
	}
	return nil
}

// Denial returns the error with which the master, or else the replica at addr, refuses to list its
// users. It returns "" if neither does.
func (w *Watcher) Denial(addr string) string {
	if text := w.master.denial.Load(); text != nil {
		return "master: " + *text
	}
	if s := (*w.replicas.Load())[addr]; s != nil {
		if text := s.denial.Load(); text != nil {
			return "replica: " + *text
		}
	}
	return ""
}

// RecordChange invalidates all lists. It must be called before a client learns of the change.
func (w *Watcher) RecordChange() {
	now := int64(time.Since(w.createdAt))
	for old := w.changedAt.Load(); old < now && !w.changedAt.CompareAndSwap(old, now); {
		old = w.changedAt.Load()
	}
	signal(w.master.changed)
	for _, s := range *w.replicas.Load() {
		signal(s.changed)
	}
}

// ChangedSince reports whether RecordChange was called at or after t.
func (w *Watcher) ChangedSince(t time.Time) bool {
	return w.changedAt.Load() >= int64(t.Sub(w.createdAt))
}

// PollMaster requests a new list of the master's users at once.
func (w *Watcher) PollMaster() { signal(w.master.urgent) }

// PollReplica is like PollMaster for the replica at addr.
func (w *Watcher) PollReplica(addr string) {
	if s := (*w.replicas.Load())[addr]; s != nil {
		signal(s.urgent)
	}
}

// NeedsLogin reports whether the master has refused the logins tried so far.
func (w *Watcher) NeedsLogin() bool { return w.master.denial.Load() != nil }

// Offer lets the Watcher try the login of a client.
func (w *Watcher) Offer(login config.Login) {
	if len(w.offers) > 0 || w.wasDenied(login) {
		return
	}
	select {
	case w.offers <- login:
		signal(w.master.changed)
	default:
	}
}

func (w *Watcher) wasDenied(login config.Login) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	at, ok := w.deniedAt[login]
	return ok && time.Since(at) < deniedInterval
}

func (w *Watcher) recordDenied(login config.Login) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.deniedAt, func(_ config.Login, at time.Time) bool { return time.Since(at) >= deniedInterval })
	w.deniedAt[login] = time.Now()
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run polls until ctx is done. It returns when its goroutines have exited.
func (w *Watcher) Run(ctx context.Context) {
	var replicas sync.WaitGroup
	defer replicas.Wait()
	p := poller{Options: &w.opts}
	defer p.close()
	for ctx.Err() == nil {
		v := w.opts.Tracker.View()
		if v.Serving() {
			w.pollMaster(ctx, &p, v)
			w.watchReplicas(ctx, &replicas, v.Replicas())
		} else if last := w.opts.Tracker.LastServing(); last != nil { // it may only be fenced
			w.pollMaster(ctx, &p, &last.View)
			w.watchReplicas(ctx, &replicas, last.Replicas)
		}
		w.master.wait(ctx, pollInterval, v.Superseded())
	}
}

// wait returns when the next poll is due.
func (s *source) wait(ctx context.Context, interval time.Duration, superseded <-chan struct{}) {
	start, timer := time.Now(), time.NewTimer(interval)
	defer timer.Stop()
	for changed := s.changed; ; changed = nil {
		select {
		case <-changed:
			timer.Reset(changeInterval - time.Since(start))
			continue
		case <-timer.C:
		case <-s.urgent:
		case <-superseded:
		case <-ctx.Done():
		}
		return
	}
}

// publish records the result of a poll. A node that does not answer keeps its list.
func (s *source) publish(users *Users, err error) {
	switch {
	case err == nil:
		s.users.Store(users)
		s.denial.Store(nil)
	case node.Refused(err) && !isRefusal(err, "BUSY", "LOADING"):
		s.users.Store(nil)
		s.denial.Store(new(err.Error()))
	}
}

// chooseLogin returns the login that has worked so far, or else one that is worth trying.
func (w *Watcher) chooseLogin() (login config.Login, ok bool) {
	for _, login := range []config.Login{*w.login.Load(), w.opts.Login, cmp.Or(w.opts.Fallback, w.opts.Login)} {
		if !w.wasDenied(login) {
			return login, true
		}
	}
	select {
	case login = <-w.offers:
		return login, !w.wasDenied(login)
	default:
		return login, false
	}
}

func (w *Watcher) pollMaster(ctx context.Context, p *poller, v *sentinel.View) {
	login, ok := w.chooseLogin()
	if !ok {
		return
	}
	users, err := p.poll(ctx, v.Master, login)
	switch old, last := w.master.users.Load(), w.opts.Tracker.LastServing(); {
	case err == nil:
		users.View = v.Seq
		w.login.Store(&login)
	case isDenied(err):
		w.recordDenied(login)
		w.login.Store(&w.opts.Login)
	case old != nil && last != nil && last.Affirmed.Sub(old.AskedAt) > MaxAge: // it answers others
		w.master.users.Store(nil)
	}
	w.master.publish(users, err)
}

// watchReplicas starts and stops the goroutines that poll replicas. Each has its own, so that a silent
// one does not delay the others.
func (w *Watcher) watchReplicas(ctx context.Context, running *sync.WaitGroup, replicas []sentinel.Replica) {
	if users := w.master.users.Load(); users == nil || !users.restrictsAnyone() {
		replicas = nil
	}
	old, next := *w.replicas.Load(), map[string]*source{}
	for _, r := range replicas {
		if !r.Fit(&config.Listener{}) || next[r.Address] != nil || len(next) == replicalimit.Examined {
			continue
		}
		s := old[r.Address]
		if s == nil {
			s = newSource()
			ctx, stop := context.WithCancel(ctx)
			s.stop = stop
			running.Go(func() { w.watchReplica(ctx, s, r.Address) })
		}
		next[r.Address] = s
	}
	w.replicas.Store(&next)
	for _, addr := range slices.Sorted(maps.Keys(old)) {
		if next[addr] == nil {
			old[addr].stop()
		}
	}
}

func (w *Watcher) watchReplica(ctx context.Context, s *source, addr string) {
	p := poller{Options: &w.opts}
	defer p.close()
	for ctx.Err() == nil {
		users, err := p.poll(ctx, addr, *w.login.Load())
		s.publish(users, err)
		if isDenied(err) {
			s.wait(ctx, deniedInterval, nil)
		} else {
			s.wait(ctx, pollInterval, nil)
		}
	}
}
