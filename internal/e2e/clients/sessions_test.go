package clients

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// Users log in and out all the time. The master's last writes miss the replicas, yet every login and
// logout that has succeeded holds after the crash.
func TestSessionsRecipeSurvivesSwitchoverAndCrash(t *testing.T) {
	withTwoAndThreeNodes(t, func(t *testing.T, replicas int) {
		requireDjango(t)
		lags := []time.Duration{2 * time.Millisecond, 4 * time.Millisecond, 12 * time.Millisecond}[:replicas+1]
		c := redistest.New(t, redistest.Options{Replicas: replicas, Sentinels: 3, DownAfter: 3 * time.Second, Password: cachePassword, Lags: lags})
		h := startRecipe(t, c, cachePassword, "sessions")
		site := &sessionSite{t: t, addr: startGunicorn(t, "django_sessions", h.addr+"/0")}
		must(t, rig.Poll(t.Context(), 100*time.Millisecond, func() error {
			_, err := site.get(http.DefaultClient, "/whoami")
			return err
		}))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		stop := func() { cancel(); wg.Wait() }
		defer stop()
		for range 3 {
			wg.Go(func() { site.logInAndOut(ctx) })
		}

		site.awaitProgress()
		switchOver(t, c, h.Holdfast)
		if failures := site.awaitProgress(); len(failures) > 0 {
			t.Errorf("requests failed without a crash: %v", failures)
		}
		must(t, c.AwaitReady(t.Context()))
		must(t, crashMaster(t, c, 500*time.Millisecond, func() {}))
		failures := site.awaitProgress()
		stop()

		for _, u := range site.users {
			if got, err := site.get(u.browser, "/whoami"); err != nil || got != u.want {
				t.Errorf("after the crash, a session belongs to %q (%v), want %q", got, err, u.want)
			}
		}
		t.Logf("%d sessions checked; %d requests failed in the crash", len(site.users), len(failures))
	})
}

// sessionSite is apps/django_sessions.py and its users.
type sessionSite struct {
	t    *testing.T
	addr string

	mu       sync.Mutex
	users    []sessionUser // those whose requests have all succeeded
	failures []error
}

type sessionUser struct {
	browser *http.Client
	want    string // the name; "" after a logout
}

// logInAndOut logs new users in, and every second one out again.
func (s *sessionSite) logInAndOut(ctx context.Context) {
	for i := 0; rig.Sleep(ctx, 50*time.Millisecond) == nil; i++ {
		jar, _ := cookiejar.New(nil)
		u := sessionUser{&http.Client{Jar: keepCookies{jar}}, fmt.Sprint("user", i)}
		_, err := s.get(u.browser, "/login/"+u.want)
		if err == nil && i%2 == 1 {
			u.want = ""
			_, err = s.get(u.browser, "/logout")
		}
		s.mu.Lock()
		if err == nil {
			s.users = append(s.users, u)
		} else {
			s.failures = append(s.failures, err)
		}
		s.mu.Unlock()
	}
}

// awaitProgress waits for ten more users, and returns all failures so far.
func (s *sessionSite) awaitProgress() (failures []error) {
	s.t.Helper()
	goal := 0
	must(s.t, rig.Poll(s.t.Context(), 50*time.Millisecond, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if failures = s.failures; goal == 0 {
			goal = len(s.users) + 10
		}
		if len(s.users) < goal {
			return fmt.Errorf("%d of %d users have logged in; failures: %v", len(s.users), goal, failures)
		}
		return nil
	}))
	return failures
}

func (s *sessionSite) get(browser *http.Client, page string) (string, error) {
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+s.addr+page, nil)
	if err != nil {
		return "", err
	}
	response, err := browser.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: status %d", page, response.StatusCode)
	}
	return string(body), err
}

// keepCookies ignores the deletion of a cookie, so that only Redis can end a session.
type keepCookies struct{ http.CookieJar }

func (j keepCookies) SetCookies(u *url.URL, cookies []*http.Cookie) {
	j.CookieJar.SetCookies(u, slices.DeleteFunc(cookies, func(c *http.Cookie) bool { return c.Value == "" }))
}
