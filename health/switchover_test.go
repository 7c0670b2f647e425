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

// postSwitchover sends a switchover request with peer as its remote address.
func postSwitchover(s *Server, peer, query string, header ...string) *http.Response {
	r := httptest.NewRequest(http.MethodPost, "/switchover?"+query, nil)
	r.RemoteAddr, r.Host = peer, "127.0.0.1:9121"
	for i := 0; i+1 < len(header); i += 2 {
		if r.Header.Set(header[i], header[i+1]); header[i] == "Host" {
			r.Host = header[i+1]
		}
	}
	rec := httptest.NewRecorder()
	s.routes.ServeHTTP(rec, r)
	return rec.Result()
}

const localPeer = "127.0.0.1:1000"

func TestSwitchoverRejectsBadRequests(t *testing.T) {
	s := healthyFixture().server()
	s.sources.Switchover = func(context.Context, sentinel.Switchover) error {
		t.Error("a switchover was started")
		return nil
	}
	for _, c := range []struct {
		name, peer, query string
		header            []string
		want              int
	}{
		{"remote peer", "192.0.2.1:1000", "master=mymaster", nil, http.StatusForbidden},
		{"remote peer, IPv6", "[2001:db8::1]:1000", "master=mymaster", nil, http.StatusForbidden},
		{"browser", localPeer, "master=mymaster", []string{"Origin", "http://localhost"}, http.StatusForbidden},
		{"proxy with X-Forwarded-For", localPeer, "master=mymaster", []string{"X-Forwarded-For", "203.0.113.9"}, http.StatusForbidden},
		{"proxy with Forwarded", localPeer, "master=mymaster", []string{"Forwarded", "for=203.0.113.9"}, http.StatusForbidden},
		{"proxy without extra headers", localPeer, "master=mymaster", []string{"Host", "holdfast.example.com"}, http.StatusForbidden},
		{"host name that resolves to loopback", localPeer, "master=mymaster", []string{"Host", "127.0.0.1.example.com:9121"}, http.StatusForbidden},
		{"proxy with a vendor header", localPeer, "master=mymaster", []string{"Cf-Connecting-Ip", "203.0.113.9"}, http.StatusForbidden},
		{"sidecar", "127.0.0.6:1000", "master=mymaster", nil, http.StatusForbidden},
		{"no master", localPeer, "", nil, http.StatusBadRequest},
		{"invalid boolean", localPeer, "master=m&dry_run=maybe", nil, http.StatusBadRequest},
		{"invalid force", localPeer, "master=m&force=maybe", nil, http.StatusBadRequest},
		{"invalid port", localPeer, "master=m&if_local=65536", nil, http.StatusBadRequest},
		{"timeout too long", localPeer, "master=m&timeout=1h", nil, http.StatusBadRequest},
	} {
		if resp := postSwitchover(s, c.peer, c.query, c.header...); resp.StatusCode != c.want {
			t.Errorf("%s: unexpected status %s", c.name, resp.Status)
		}
	}
	if code, _ := doRequest(t, s, http.MethodGet, "/switchover?master=mymaster"); code != http.StatusMethodNotAllowed {
		t.Errorf("GET /switchover = %d, want 405", code)
	}
}

func TestSwitchoverReportsProgressAndOutcome(t *testing.T) {
	f := healthyFixture()
	s := f.server()
	var got sentinel.Switchover
	var switchoverErr error
	s.sources.Switchover = func(_ context.Context, o sentinel.Switchover) error {
		got = o
		o.Say("a step")
		clientStats := &f.proxy.Masters[0].Carried
		last := (*clientStats)[len(*clientStats)-1]
		last.Number, last.Held = 4, 7
		*clientStats = append(*clientStats, last)
		f.master().Failovers = append(f.master().Failovers, sentinel.Failover{Number: 4})
		return switchoverErr
	}
	request := func(query string) (body, trailer string) {
		resp := postSwitchover(s, localPeer, query)
		var b strings.Builder
		if err := resp.Write(&b); err != nil {
			t.Fatal(err)
		}
		return b.String(), resp.Trailer.Get(OutcomeTrailer)
	}
	body, trailer := request("master=mymaster&fence_writers=true&timeout=2s")
	if trailer != OutcomeDone || !strings.Contains(body, "a step\n") || !strings.Contains(body, "clients: 7 held") {
		t.Errorf("outcome = %s, want done with the step and the client summary:\n%s", trailer, body)
	}
	if got.Master != "mymaster" || !got.FenceWriters || got.DryRun || got.Timeout != 2*time.Second {
		t.Errorf("options = %+v, want those of the query", got)
	}
	switchoverErr = errors.New("no replica")
	body, trailer = request("master=mymaster&dry_run=true")
	if trailer != OutcomeFailed || !strings.Contains(body, "switchover failed: no replica") || !got.DryRun || got.Timeout != defaultSwitchoverTimeout {
		t.Errorf("outcome = %s, want a failed dry run with the default timeout:\n%s\noptions: %+v", trailer, body, got)
	}
}

// With if_local, a stop hook triggers a switchover only on the master's machine.
func TestSwitchoverIfLocalSkipsRemoteMaster(t *testing.T) {
	for _, c := range []struct {
		master, query string
		wantStarted   bool
	}{
		{"192.0.2.1:6379", "master=mymaster", true},
		{"192.0.2.1:6379", "master=mymaster&if_local=true", false},
		{"127.0.0.1:6379", "master=mymaster&if_local=true", true},
		{"127.0.0.1:6379", "master=mymaster&if_local=1", true},
		{"192.0.2.1:6379", "master=mymaster&if_local=0", true},
		{"127.0.0.1:6379", "master=mymaster&if_local=6379", true},
		{"127.0.0.1:6379", "master=mymaster&if_local=6380", false},
		{"192.0.2.1:6379", "master=mymaster&if_local=6379", false},
		{"", "master=mymaster&if_local=true", true}, // Switchover itself reports that no master is served
	} {
		f := healthyFixture()
		f.sentinel.Masters[0].View.Master = c.master
		s := f.server()
		started := false
		s.sources.Switchover = func(context.Context, sentinel.Switchover) error {
			started = true
			return errors.New("enough")
		}
		resp := postSwitchover(s, localPeer, c.query)
		if started != c.wantStarted || resp.Trailer.Get(OutcomeTrailer) == OutcomeDone == started {
			t.Errorf("%+v: started = %v, trailer = %s", c, started, resp.Trailer)
		}
	}
}

func TestIfLocalImpliesForce(t *testing.T) {
	for query, want := range map[string]bool{"": false, "if_local=false": false, "force=true": true, "if_local=true&force=false": true, "if_local=6379": true} {
		opts, _, err := parseSwitchover(httptest.NewRequest(http.MethodPost, "/switchover?master=m&"+query, nil))
		if err != nil || opts.Force != want {
			t.Errorf("%q: Force = %v, error = %v", query, opts.Force, err)
		}
	}
}

// Some proxies add no forwarding headers, but use a protocol version or request form that a local
// program would not.
func TestForwardedRequestsAreRejected(t *testing.T) {
	s, log := startServer(t, "127.0.0.1:0")
	for request, want := range map[string]int{
		"POST /kill?client=x HTTP/1.1\r\nHost: localhost\r\n":                      http.StatusOK,
		"POST /kill?client=x HTTP/1.0\r\nHost: localhost\r\n":                      http.StatusForbidden,
		"POST http://localhost/kill?client=x HTTP/1.1\r\nHost: h\r\n":              http.StatusForbidden,
		"POST /kill?client=x HTTP/1.1\r\nHost: localhost\r\nTraceparent: 00-1\r\n": http.StatusForbidden,
	} {
		c := dial(t, s, log)
		fmt.Fprint(c, request+"\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil || resp.StatusCode != want {
			t.Errorf("%q: %v, %v", request, resp, err)
		}
	}
}

func TestSwitchoverAcceptsFormParameters(t *testing.T) {
	const encoded, multipart = "application/x-www-form-urlencoded", "multipart/form-data; boundary=x"
	for _, c := range []struct {
		query, contentType, body string
		master                   string
	}{
		{"", encoded, "master=a&dry_run=true", "a"},
		{"master=a", encoded, "dry_run=true", "a"},
		{"master=a&dry_run=true", encoded, "master=b&dry_run=false", "a"},
		{"dry_run=true", multipart, "--x\r\nContent-Disposition: form-data; name=\"master\"\r\n\r\nb\r\n--x--\r\n", "b"},
		{"master=a&dry_run=true", "application/json", "{}", "a"},
	} {
		s := healthyFixture().server()
		var got sentinel.Switchover
		s.sources.Switchover = func(_ context.Context, o sentinel.Switchover) error {
			got = o
			return nil
		}
		r := httptest.NewRequest(http.MethodPost, "/switchover?"+c.query, strings.NewReader(c.body))
		r.RemoteAddr, r.Host = localPeer, "localhost"
		r.Header.Set("Content-Type", c.contentType)
		s.routes.ServeHTTP(httptest.NewRecorder(), r)
		if got.Master != c.master || !got.DryRun {
			t.Errorf("%+v: options = %+v", c, got)
		}
	}
}
