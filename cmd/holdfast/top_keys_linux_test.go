package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/health"
	"holdfast/internal/keysample"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// largeKey needs escaping in a terminal and in JSON.
const largeKey, quotedLargeKey = "catalog:\x1b[2J\xff", `"catalog:\x1b[2J\xff"`

// startAmongManyKeys starts a holdfast with 200 clients that read 100,000 keys, and one of them
// especially often. The application "report" connects for each request, and reads 200 KB.
func startAmongManyKeys(t *testing.T) *process {
	const numKeys = 100_000
	p := newProcess(t, redistest.New(t, redistest.Options{Sentinels: 1}), "")
	p.editConfig(t, func(text string) string { return strings.Replace(text, "max_clients: 100", "max_clients: 300", 1) })
	p.start(t, nil)
	p.awaitReadyz(t, 200, "ready")
	for _, command := range [][]string{
		{"SET", largeKey, strings.Repeat("x", 200_000)},
		{"EVAL", "for i = 1, ARGV[1] do redis.call('SET', 'session:' .. i, 'value') end", "0", fmt.Sprint(numKeys)},
	} {
		if reply, err := p.dial(t).Do(command...); err != nil || reply.IsError() {
			t.Fatal(reply, err)
		}
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	repeat := func(interval time.Duration, request func()) {
		running.Go(func() {
			for rig.Sleep(t.Context(), interval) == nil {
				request()
			}
		})
	}
	for i := range 200 {
		c := p.dial(t)
		c.expect(t, fmt.Sprint("CLIENT SETNAME web-", i), "+OK")
		repeat(100*time.Millisecond, func() {
			for range 15 {
				c.Queue("GET", fmt.Sprint("session:", 1+rand.N(numKeys)))
			}
			c.Send("INCR", "visits")
			for range 16 {
				c.Frame()
			}
		})
	}
	repeat(100*time.Millisecond, func() {
		if c, err := respclient.Dial(p.address, testTimeout); err == nil {
			c.Do("CLIENT", "SETNAME", "report")
			c.Do("GET", largeKey)
			c.Close()
		}
	})
	return p
}

func TestTopNamesApplicationAndKeyAmongManyClientsAndKeys(t *testing.T) {
	suite.Slow(t)
	p := startAmongManyKeys(t)
	startedAt := time.Now()
	var askers sync.WaitGroup
	defer askers.Wait()
	askers.Go(func() {
		code, text, stderr := runCLI(t, "top", "--keys", "-a", p.health)
		t.Logf("top --keys took %v", time.Since(startedAt))
		want := regexp.MustCompile(`hottest keys\n.* INCR .* visits\n(?s:.*)largest keys\n.* 195\.3 KiB +GET .* 0  ` + regexp.QuoteMeta(quotedLargeKey) + "\n")
		if code != exitOK || !want.MatchString(text) || strings.Contains(text, "\x1b") {
			t.Errorf("top --keys: exit code %d, %s\n%s", code, stderr, text)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	noError(t, rig.Poll(ctx, 200*time.Millisecond, func() error {
		if _, text, _ := runCLI(t, "top", "-a", p.health); !regexp.MustCompile(`  name\n.* report\n`).MatchString(text) {
			return fmt.Errorf("top printed:\n%.1000s", text)
		}
		return nil
	}))
	t.Logf("top named the application after %v", time.Since(startedAt))

	var report keysample.Report
	_, text, stderr := runCLI(t, "top", "--keys", "--json", "-a", p.health) // usually while the first still runs
	if err := json.Unmarshal([]byte(text), &report); err != nil || len(report.Largest) == 0 || report.Largest[0].Key != quotedLargeKey {
		t.Errorf("top --keys --json: %v, %s\n%.1000s", err, stderr, text)
	}
	shown := map[string]string{"the log": p.log.String()}
	for _, path := range []string{"/", "/status", "/metrics", "/top", "/clients", "/slowlog", "/debug/pprof/heap?debug=1", "/debug/pprof/goroutine?debug=1"} {
		code, body, err := rig.Get(t.Context(), nil, "http://"+p.health+path)
		if shown[path] = body; err != nil || code != http.StatusOK {
			t.Errorf("%s: %d, %v", path, code, err)
		}
	}
	for where, text := range shown {
		if strings.Contains(text, "catalog") || strings.Contains(text, "visits") {
			t.Errorf("%s contains a key", where)
		}
	}
}

func TestTopKeysOutlastsAReload(t *testing.T) {
	suite.Slow(t)
	suite.NoRepeat(t, suite.Server)
	p := startAmongManyKeys(t)
	var asker sync.WaitGroup
	defer asker.Wait()
	asker.Go(func() {
		if code, text, stderr := runCLI(t, "top", "--keys", "-a", p.health); code != exitOK || !strings.Contains(text, quotedLargeKey) {
			t.Errorf("top --keys: exit code %d, %s\n%s", code, stderr, text)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	noError(t, rig.Poll(ctx, 10*time.Millisecond, func() error {
		if _, stacks, err := rig.Get(ctx, nil, "http://"+p.health+"/debug/pprof/goroutine?debug=1"); !strings.Contains(stacks, "SampleKeys") {
			return fmt.Errorf("holdfast does not sample keys; %v", err)
		}
		return nil
	}))
	p.reload(t)
}

func TestTopKeysRepeatsOnlyAnInterruptedRequest(t *testing.T) {
	for _, test := range []struct {
		codes    []int
		wantExit int
		want     string
	}{
		{[]int{503, 200}, exitOK, "No key was seen"},
		{[]int{503, 503, 503}, exitFailure, "HTTP 503"},
		{[]int{403}, exitFailure, "HTTP 403"},
		{[]int{404}, exitFailure, "older version"},
	} {
		codes := make(chan int, len(test.codes))
		for _, code := range test.codes {
			codes <- code
		}
		close(codes)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if w.Header().Set(health.VersionHeader, "test"); r.Method == http.MethodPost {
				w.WriteHeader(<-codes)
			}
			fmt.Fprint(w, `{"hottest": []}`)
		}))
		code, stdout, stderr := runCLI(t, "top", "--keys", "-a", server.Listener.Addr().String())
		if server.Close(); code != test.wantExit || !strings.Contains(stdout+stderr, test.want) || len(codes) > 0 {
			t.Errorf("after %v: exit code %d, %s%s", test.codes, code, stdout, stderr)
		}
	}
	if code, _, stderr := runCLI(t, "top", "--keys", "--by", "name"); code != exitUsage || !strings.Contains(stderr, "only one of them") {
		t.Errorf("--keys with --by: exit code %d, %s", code, stderr)
	}
}
