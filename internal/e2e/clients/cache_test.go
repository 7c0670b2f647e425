package clients

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

const (
	cachePassword  = "secret"
	cacheDownAfter = 30 * time.Second // Sentinel's default
	failFastAfter  = 2 * time.Second  // as in the recipe
)

func TestDjangoCacheHasNoErrorInSwitchover(t *testing.T) {
	c, h, site, control := startCacheSites(t)
	switchOver(t, c, h)
	for _, s := range []*djangoSite{site, control} {
		s.finish()
		s.latencies(time.Time{})
	}
	for _, v := range site.visits {
		if v.err != nil || v.body == "miss" {
			t.Fatalf("%s = %q, %v, want no failed command", v.page, v.body, v.err)
		}
	}
}

func TestCacheRecipeSurvivesSwitchoverAndCrash(t *testing.T) {
	withTwoAndThreeNodes(t, func(t *testing.T, replicas int) {
		requireDjango(t)
		c := redistest.New(t, redistest.Options{Replicas: replicas, Sentinels: 3, DownAfter: cacheDownAfter, Password: cachePassword})
		h := startRecipe(t, c, cachePassword, "cache")
		site := startDjango(t, "holdfast", h.addr+"/1")
		master := switchOver(t, c, h.Holdfast)
		must(t, c.AwaitReady(t.Context()))
		site.awaitHit()
		crashed := time.Now()
		master.Kill()
		site.finish()
		site.latencies(crashed)
		for _, v := range site.visits {
			if v.err != nil || v.body == "miss" && v.start.Add(v.elapsed).Before(crashed) {
				t.Fatalf("%s = %q, %v, want no error, and no miss before the crash", v.page, v.body, v.err)
			}
		}
		must(t, h.AwaitLog(t.Context(), "requested a failover"))
	})
}

func TestDjangoCacheFailsFastInCrash(t *testing.T) {
	testCacheOutage(t, (*redistest.Node).Kill)
}

func TestDjangoCacheFailsFastInFreeze(t *testing.T) {
	testCacheOutage(t, func(n *redistest.Node) { must(t, n.Freeze()) })
}

func testCacheOutage(t *testing.T, fault func(*redistest.Node)) {
	c, _, site, control := startCacheSites(t)
	master, err := c.Master(t.Context())
	must(t, err)
	fault(master)
	failingFrom := time.Now().Add(2 * failFastAfter)
	site.finish()
	control.finish()
	control.latencies(failingFrom)

	for _, v := range site.visits {
		if v.err != nil {
			t.Fatalf("%s: %v", v.page, v.err)
		}
	}
	// The limits leave room for a busy machine. A page has seven commands, so even short waits add up.
	times := site.latencies(failingFrom)
	if median, longest := times[len(times)/2], slices.Max(times); median > failFastAfter/4 || longest >= failFastAfter {
		t.Errorf("requests waited for Redis: the median is %v, and the maximum %v", median, longest)
	}
}

// startCacheSites starts one site behind holdfast and, for comparison, one behind HAProxy.
func startCacheSites(t *testing.T) (c *redistest.Cluster, h *rig.Holdfast, site, control *djangoSite) {
	redistest.RequirePrograms(t, "haproxy")
	requireDjango(t)
	c = redistest.New(t, redistest.Options{Replicas: 2, Sentinels: 3, DownAfter: cacheDownAfter, Password: cachePassword})
	r := startRecipe(t, c, cachePassword, "cache", "--set", "failover.on_crash=wait") // so that a crash is a long outage too
	control = startDjango(t, "HAProxy", startHAProxy(t, c)+"/2")
	return c, r.Holdfast, startDjango(t, "holdfast", r.addr+"/1"), control
}

func requireDjango(t *testing.T) {
	t.Helper()
	suite.FullOnly(t, "needs Django")
	requireInstalled(t, "/usr/lib/python3/dist-packages/django_redis", "/usr/lib/python3/dist-packages/gunicorn")
}

func startHAProxy(t *testing.T, c *redistest.Cluster) (addr string) {
	must(t, rig.FreeAddrs(nil, &addr))
	conf := fmt.Sprintf(`listen redis
  bind %s
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  option tcp-check
  tcp-check send "AUTH %s\r\nINFO replication\r\n"
  tcp-check expect string role:master
`, addr, cachePassword)
	for _, n := range c.Nodes {
		conf += fmt.Sprintf("  server %s %s check inter 1s fall 1 rise 1 on-marked-down shutdown-sessions\n", n.Name, n.Addr)
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	must(t, os.WriteFile(file, []byte(conf), 0o600))
	startProcessGroup(t, exec.Command("haproxy", "-db", "-n", "100", "-f", file))
	return addr
}

// djangoSite is apps/django_site.py in three gunicorn workers, with visitors.
type djangoSite struct {
	t            *testing.T
	name, addr   string
	stopVisitors func()

	mu     sync.Mutex // guards visits until stopVisitors returns
	visits []visit
}

type visit struct {
	page, body string
	start      time.Time
	elapsed    time.Duration
	err        error // also for a status other than 200
}

// startGunicorn runs a site of the directory apps in three workers, and returns its address.
func startGunicorn(t *testing.T, site, database string) (addr string) {
	must(t, rig.FreeAddrs(nil, &addr))
	argv := strings.Fields(python + " -m gunicorn --workers 3 --preload --bind " + addr + " " + site)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = "apps", append(os.Environ(), "CACHE_URL=redis://:"+cachePassword+"@"+database)
	startProcessGroup(t, cmd)
	return addr
}

func startDjango(t *testing.T, name, database string) *djangoSite {
	s := &djangoSite{t: t, name: name, addr: startGunicorn(t, "django_site", database)}
	s.awaitHit()

	// Visitors do not wait for each other, so slow pages occupy all workers.
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for rig.Sleep(ctx, 200*time.Millisecond) == nil {
			for _, page := range []string{"/cached", "/plain"} {
				wg.Go(func() {
					v := s.get(page)
					s.mu.Lock()
					defer s.mu.Unlock()
					s.visits = append(s.visits, v)
				})
			}
		}
	})
	s.stopVisitors = func() { cancel(); wg.Wait() }
	t.Cleanup(s.stopVisitors)
	return s
}

func (s *djangoSite) get(page string) visit {
	start := time.Now()
	code, body, err := rig.Get(s.t.Context(), nil, "http://"+s.addr+page)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("status %d", code)
	}
	return visit{page, body, start, time.Since(start), err}
}

// awaitHit waits until the cache works, which may take a second election of the Sentinels.
func (s *djangoSite) awaitHit() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*cacheDownAfter)
	defer cancel()
	must(s.t, rig.Poll(ctx, 250*time.Millisecond, func() error {
		if v := s.get("/cached"); v.body != "hit" {
			return fmt.Errorf("%s: the page is %q (%v), want a hit", s.name, v.body, v.err)
		}
		return nil
	}))
}

func (s *djangoSite) finish() {
	s.t.Helper()
	s.awaitHit()
	s.stopVisitors()
}

// latencies logs a summary of the visits that ended after since, and returns their durations in order.
func (s *djangoSite) latencies(since time.Time) (times []time.Duration) {
	s.t.Helper()
	var misses, failures int
	for _, v := range s.visits {
		if v.start.Add(v.elapsed).Before(since) {
			continue
		}
		if times = append(times, v.elapsed.Round(time.Millisecond)); v.err != nil {
			failures++
		} else if v.body == "miss" {
			misses++
		}
	}
	if slices.Sort(times); len(times) == 0 {
		s.t.Fatalf("%s: no requests", s.name)
	}
	s.t.Logf("%s: %d requests, %d misses, %d failed; median %v, maximum %v", s.name, len(times), misses, failures, times[len(times)/2], slices.Max(times))
	return times
}
