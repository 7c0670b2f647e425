package connect

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

const (
	scriptCheckInterval = 500 * time.Millisecond
	digestsPerRequest   = 1000
	// restartNoticeTime is how long a View must outlast a missing script to rule out a restart, if the
	// run ID cannot be read.
	restartNoticeTime = 5 * time.Second
)

// scriptWatcher asks the master which of the cached scripts it still has: periodically, at each change
// of the View, and so a last time before they are loaded into the next master.
type scriptWatcher struct {
	Spec    // without a View; Plan has holdfast's own login
	current atomic.Pointer[watchedNode]
}

// watchedNode is the master of one View. Other goroutines use only the first three fields.
type watchedNode struct {
	view   *sentinel.View
	done   chan struct{} // closed after the last check
	silent atomic.Bool   // the latest check got no reply

	existsConn, infoConn *node.Conn
	existsLogin          config.Login
	flushes              string // the node's count of SCRIPT FLUSH at the previous check
	previousClock        uint64 // of that check
}

// WatchScripts removes flushed scripts from the cache until ctx is done. It opens no connection while
// the cache is empty. Of spec.Plan it uses only the Login, which is holdfast's own.
func WatchScripts(ctx context.Context, spec Spec) {
	w := &scriptWatcher{Spec: spec}
	w.Server.Scripts.watcher.Store(w)
	for ctx.Err() == nil {
		v := w.Tracker.View()
		if v.Serving() {
			w.watch(ctx, &watchedNode{view: v, done: make(chan struct{})})
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
		}
	}
}

// watch checks a node until another View is serving, or the node is silent and no longer served.
func (w *scriptWatcher) watch(ctx context.Context, n *watchedNode) {
	cache, process := &w.Server.Scripts, holderOf(n.view)
	w.current.Store(n)
	defer close(n.done)
	defer n.disconnect()
	if info, _ := w.Server.Info(); info.RunID == process.run {
		cache.attributeInherited(process)
	}
	cache.resolveMissing(process)
	ticker := time.NewTicker(scriptCheckInterval)
	defer ticker.Stop()
	for v := n.view; v == n.view || !v.Serving(); {
		if v == n.view {
			w.load(ctx, v)
		}
		select {
		case <-ticker.C:
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
		if v = w.Tracker.View(); v != n.view && n.silent.Load() {
			return
		}
		err := w.check(ctx, n)
		if err != nil && node.IsConnClosed(err) { // a demotion closes all connections
			n.disconnect()
			err = w.check(ctx, n)
		}
		if n.silent.Store(err != nil && !node.Refused(err)); n.silent.Load() {
			n.disconnect()
		} else if v == n.view && v.RunID == "" {
			cache.removeMissing(process, time.Now().Add(-restartNoticeTime))
		}
	}
}

// load loads the scripts into a new master without waiting for a client. That client might come after a
// flush, which would go unnoticed on a node that never had them.
func (w *scriptWatcher) load(ctx context.Context, v *sentinel.View) {
	cache := &w.Server.Scripts
	if !cache.needsLoading(holderOf(v)) {
		return
	}
	logins := cache.logins.candidates(w.Plan.Login)
	i := slices.IndexFunc(logins, func(login config.Login) bool { return w.Server.CanLoad(v, login.Username) })
	if i < 0 {
		return
	}
	var canceller sync.WaitGroup
	defer canceller.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	canceller.Go(func() {
		select {
		case <-v.Superseded():
			cancel()
		case <-ctx.Done():
		}
	})
	spec := w.Spec
	spec.View, spec.Plan.Login = v, config.CurrentLogin(logins[i])
	if conn, err := Open(ctx, spec); err == nil { // otherwise it is tried again after the next check
		sys.Close(conn.FD)
	}
}

// awaitLastCheck briefly waits for the last check of the master before v, unless that node is silent.
func (sc *ScriptCache) awaitLastCheck(ctx context.Context, v *sentinel.View) {
	w := sc.watcher.Load()
	if w == nil {
		return
	}
	if n := w.current.Load(); n != nil && n.view.Seq < v.Seq && !n.silent.Load() {
		select {
		case <-n.done:
		case <-time.After(w.Timeout / 4):
		case <-ctx.Done():
		}
	}
}

func (n *watchedNode) disconnect() {
	closeConn(&n.existsConn)
	closeConn(&n.infoConn)
}

func closeConn(c **node.Conn) {
	if *c != nil {
		(*c).Close()
		*c = nil
	}
}

func (w *scriptWatcher) check(ctx context.Context, n *watchedNode) error {
	cache, process, startedAt := &w.Server.Scripts, holderOf(n.view), time.Now()
	scripts, clock := cache.beginCheck()
	if len(scripts) == 0 {
		n.disconnect()
		return nil
	}
	c, allowed, err := w.askExists(ctx, n, scripts)
	if err != nil {
		return err
	}
	c.clock, c.isMaster = clock, w.Tracker.View() == n.view
	if n.view.RunID != "" && (!allowed || len(c.absent) > 0) {
		// The run ID is read afterwards, so it also covers the replies above.
		info, err := w.askInfo(ctx, n)
		if err != nil || info["run_id"] != n.view.RunID {
			return err
		}
		flushes, _, _ := strings.Cut(info["cmdstat_script|flush"], ",")
		switch evicted := info["evicted_scripts"]; {
		case info["number_of_cached_scripts"] == "0":
			c.present, c.absent = nil, scripts
		case flushes == "" && evicted != "" && evicted != "0": // since 7.4, a node keeps only 500 scripts of EVAL
			c.absent = nil
		case !allowed && flushes != "" && flushes != "calls=0" && flushes != n.flushes:
			c.absent, c.clock = scripts, n.previousClock
		}
		c.sameProcess, n.flushes, n.previousClock = true, flushes, clock
	}
	if cache.applyCheck(c, process); c.sameProcess {
		cache.removeMissing(process, startedAt)
	}
	return nil
}

// askExists sends SCRIPT EXISTS with the first login that is allowed to, if there is one.
func (w *scriptWatcher) askExists(ctx context.Context, n *watchedNode, scripts []*script) (c scriptCheck, allowed bool, err error) {
	logins := &w.Server.Scripts.logins
	for {
		if n.existsConn == nil {
			candidates := logins.candidates(w.Plan.Login)
			if len(candidates) == 0 {
				return c, false, nil
			}
			n.existsLogin = candidates[0]
			n.existsConn, err = w.Nodes.Connect(ctx, n.view.Master, n.existsLogin, w.Timeout)
		}
		if err == nil {
			c, err = scriptsExist(n.existsConn, scripts)
		}
		if err == nil {
			logins.working.Store(true)
		}
		if !node.Refused(err) || !node.LoginRefused(err) && !isUnauthorized([]byte("-"+err.Error())) {
			return c, true, err
		}
		logins.refuse(n.existsLogin)
		closeConn(&n.existsConn)
	}
}

func scriptsExist(conn *node.Conn, scripts []*script) (c scriptCheck, err error) {
	for batch := range slices.Chunk(scripts, digestsPerRequest) {
		request := []string{"SCRIPT", "EXISTS"}
		for _, s := range batch {
			request = append(request, s.sum.String())
		}
		reply, err := conn.Do(request...)
		if err != nil {
			return scriptCheck{}, err
		}
		results, err := reply.List()
		if err != nil || len(results) != len(batch) {
			return scriptCheck{}, err
		}
		for i, result := range results {
			switch string(result) {
			case ":0\r\n":
				c.absent = append(c.absent, batch[i])
			case ":1\r\n":
				c.present = append(c.present, batch[i])
			}
		}
	}
	return c, nil
}

func (w *scriptWatcher) askInfo(ctx context.Context, n *watchedNode) (info map[string]string, err error) {
	if n.infoConn == nil {
		if n.infoConn, err = w.Nodes.Connect(ctx, n.view.Master, w.Plan.Login, w.Timeout); err != nil {
			return nil, err
		}
	}
	reply, err := n.infoConn.Do("INFO", "all")
	if err != nil {
		return nil, err
	}
	info = map[string]string{}
	return info, reply.Info(info)
}
