package health

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast/sentinel"
)

// post asks for a switchover as peer would.
func post(s *Server, peer, query string, header ...string) *http.Response {
	r := httptest.NewRequest(http.MethodPost, "/switchover?"+query, nil)
	r.RemoteAddr, r.Host = peer, "127.0.0.1:9121"
	for i := 0; i+1 < len(header); i += 2 {
		if r.Header.Set(header[i], header[i+1]); header[i] == "Host" {
			r.Host = header[i+1]
		}
	}
	w := httptest.NewRecorder()
	s.routes.ServeHTTP(w, r)
	return w.Result()
}

const here = "127.0.0.1:1000"

func TestSwitchoverIsRefused(t *testing.T) {
	s := calm().server()
	s.below.Switchover = func(context.Context, sentinel.Switchover) error {
		t.Error("it began")
		return nil
	}
	for _, c := range []struct {
		name, peer, query string
		header            []string
		want              int
	}{
		{"from elsewhere", "192.0.2.1:1000", "master=mymaster", nil, http.StatusForbidden},
		{"from elsewhere, IPv6", "[2001:db8::1]:1000", "master=mymaster", nil, http.StatusForbidden},
		{"by a page", here, "master=mymaster", []string{"Origin", "http://localhost"}, http.StatusForbidden},
		{"through a proxy", here, "master=mymaster", []string{"X-Forwarded-For", "203.0.113.9"}, http.StatusForbidden},
		{"through another", here, "master=mymaster", []string{"Forwarded", "for=203.0.113.9"}, http.StatusForbidden},
		{"through one that does not say so", here, "master=mymaster", []string{"Host", "holdfast.example.com"}, http.StatusForbidden},
		{"by a name that leads here", here, "master=mymaster", []string{"Host", "127.0.0.1.example.com:9121"}, http.StatusForbidden},
		{"through one that has a header of its own", here, "master=mymaster", []string{"Cf-Connecting-Ip", "203.0.113.9"}, http.StatusForbidden},
		{"through a sidecar", "127.0.0.6:1000", "master=mymaster", nil, http.StatusForbidden},
		{"of nobody", here, "", nil, http.StatusBadRequest},
		{"neither true nor false", here, "master=m&dry_run=maybe", nil, http.StatusBadRequest},
		{"without end", here, "master=m&timeout=1h", nil, http.StatusBadRequest},
	} {
		if answer := post(s, c.peer, c.query, c.header...); answer.StatusCode != c.want {
			t.Errorf("%s: %s", c.name, answer.Status)
		}
	}
	if code, _ := ask(t, s, http.MethodGet, "/switchover?master=mymaster"); code != http.StatusMethodNotAllowed {
		t.Errorf("GET: %d", code)
	}
}

func TestSwitchoverIsTold(t *testing.T) {
	w := calm()
	s := w.server()
	var asked sentinel.Switchover
	var outcome error
	s.below.Switchover = func(_ context.Context, o sentinel.Switchover) error {
		asked = o
		o.Say("a step")
		carried := &w.proxy.Masters[0].Carried
		last := (*carried)[len(*carried)-1]
		last.Number, last.Held = 4, 7
		*carried = append(*carried, last)
		w.master().Failovers = append(w.master().Failovers, sentinel.Failover{Number: 4})
		return outcome
	}
	tell := func(query string) (said, trailer string) {
		answer := post(s, here, query)
		var b strings.Builder
		if err := answer.Write(&b); err != nil {
			t.Fatal(err)
		}
		return b.String(), answer.Trailer.Get(OutcomeTrailer)
	}
	said, trailer := tell("master=mymaster&fence_writers=true&timeout=2s")
	if trailer != OutcomeDone || !strings.Contains(said, "a step\n") || !strings.Contains(said, "clients: 7 waited") {
		t.Errorf("%s %s", trailer, said)
	}
	if asked.Master != "mymaster" || !asked.FenceWriters || asked.DryRun || asked.Timeout != 2*time.Second {
		t.Errorf("asked for %+v", asked)
	}
	outcome = errors.New("no replica")
	said, trailer = tell("master=mymaster&dry_run=true")
	if trailer != OutcomeFailed || !strings.Contains(said, "not switched over: no replica") || !asked.DryRun || asked.Timeout != usualSwitchover {
		t.Errorf("%s %s %+v", trailer, said, asked)
	}
}

// TestSwitchoverIfLocal: a stop hook does something on the master's machine only.
func TestSwitchoverIfLocal(t *testing.T) {
	for _, c := range []struct {
		master, query string
		begins        bool
	}{
		{"192.0.2.1:6379", "master=mymaster", true},
		{"192.0.2.1:6379", "master=mymaster&if_local=true", false},
		{"127.0.0.1:6379", "master=mymaster&if_local=true", true},
		{"", "master=mymaster&if_local=true", true}, // it says that none is served
	} {
		below := calm()
		below.sentinel.Masters[0].View.Master = c.master
		s := below.server()
		began := false
		s.below.Switchover = func(context.Context, sentinel.Switchover) error {
			began = true
			return errors.New("enough")
		}
		answer := post(s, here, c.query)
		if began != c.begins || answer.Trailer.Get(OutcomeTrailer) == OutcomeDone == began {
			t.Errorf("%+v: began %v, %s", c, began, answer.Trailer)
		}
	}
}

// TestProxiesAreKnownByTheirQuestions: some pass on what others ask without a word, and in a
// protocol, or a form, that no program on this machine would use.
func TestProxiesAreKnownByTheirQuestions(t *testing.T) {
	s, log := running(t, "127.0.0.1:0")
	for question, want := range map[string]int{
		"POST /kill?client=x HTTP/1.1\r\nHost: localhost\r\n":                      http.StatusOK,
		"POST /kill?client=x HTTP/1.0\r\nHost: localhost\r\n":                      http.StatusForbidden,
		"POST http://localhost/kill?client=x HTTP/1.1\r\nHost: h\r\n":              http.StatusForbidden,
		"POST /kill?client=x HTTP/1.1\r\nHost: localhost\r\nTraceparent: 00-1\r\n": http.StatusForbidden,
	} {
		c := dial(t, s, log)
		fmt.Fprint(c, question+"\r\n")
		answer, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || answer.StatusCode != want {
			t.Errorf("%q: %v, %v", question, answer, err)
		}
	}
}

func TestSwitchoverReadsAForm(t *testing.T) {
	const encoded, multipart = "application/x-www-form-urlencoded", "multipart/form-data; boundary=x"
	for _, c := range []struct {
		query, kind, body string
		master            string
	}{
		{"", encoded, "master=a&dry_run=true", "a"},
		{"master=a", encoded, "dry_run=true", "a"},
		{"master=a&dry_run=true", encoded, "master=b&dry_run=false", "a"},
		{"dry_run=true", multipart, "--x\r\nContent-Disposition: form-data; name=\"master\"\r\n\r\nb\r\n--x--\r\n", "b"},
		{"master=a&dry_run=true", "application/json", "{}", "a"},
	} {
		s := calm().server()
		var asked sentinel.Switchover
		s.below.Switchover = func(_ context.Context, o sentinel.Switchover) error {
			asked = o
			return nil
		}
		r := httptest.NewRequest(http.MethodPost, "/switchover?"+c.query, strings.NewReader(c.body))
		r.RemoteAddr, r.Host = here, "localhost"
		r.Header.Set("Content-Type", c.kind)
		s.routes.ServeHTTP(httptest.NewRecorder(), r)
		if asked.Master != c.master || !asked.DryRun {
			t.Errorf("%+v: asked for %+v", c, asked)
		}
	}
}
