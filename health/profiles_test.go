package health

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"holdfast/internal/keysample"
)

// sendLocally sends a request as curl would on holdfast's machine, after change has been applied to it.
func sendLocally(s *Server, method, path string, change func(*http.Request)) *httptest.ResponseRecorder {
	r, rec := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	r.RemoteAddr, r.Host = "127.0.0.1:1000", "127.0.0.1:9121"
	if change != nil {
		change(r)
	}
	s.routes.ServeHTTP(rec, r)
	return rec
}

func TestKeysAndProfilesAreOnlyForLocalPrograms(t *testing.T) {
	s := healthyFixture().server()
	s.sources.SampleKeys = func(context.Context, time.Duration) (keysample.Report, error) { return keysample.Report{}, nil }
	for _, route := range []string{"POST /keys", "GET /debug/pprof/heap", "GET /debug/pprof/profile?seconds=1"} {
		method, path, _ := strings.Cut(route, " ")
		for name, change := range map[string]func(*http.Request){
			"another machine": func(r *http.Request) { r.RemoteAddr = "192.0.2.1:1000" },
			"a web page":      func(r *http.Request) { r.Header.Set("Accept-Language", "en") },
			"another name":    func(r *http.Request) { r.Host = "example.com" },
		} {
			if rec := sendLocally(s, method, path, change); rec.Code != http.StatusForbidden {
				t.Errorf("%s from %s = %d, want 403", route, name, rec.Code)
			}
		}
		if rec := sendLocally(s, method, path, nil); rec.Code != http.StatusOK {
			t.Errorf("%s = %d %s", route, rec.Code, rec.Body)
		}
	}
}

func TestProfileRequests(t *testing.T) {
	s := healthyFixture().server()
	for _, name := range snapshotProfiles {
		var body []byte
		reader, err := gzip.NewReader(sendLocally(s, http.MethodGet, "/debug/pprof/"+name, nil).Body)
		if err == nil {
			body, err = io.ReadAll(reader)
		}
		if err != nil || !bytes.Contains(body, []byte("count")) {
			t.Errorf("profile %s: %d bytes, %v", name, len(body), err)
		}
	}
	if err := pprof.StartCPUProfile(io.Discard); err == nil { // otherwise go test records one
		defer pprof.StopCPUProfile()
	}
	for path, want := range map[string]struct {
		code int
		text string
	}{
		"goroutine?debug=1":   {200, "TestProfileRequests"},
		"goroutine?debug=2":   {400, "debug must be"},
		"heap?seconds=1":      {400, "only to the CPU"},
		"profile?seconds=0":   {400, "from 1 to 600"},
		"profile?seconds=601": {400, "from 1 to 600"},
		"profile":             {409, "another CPU profile"},
		"cmdline":             {404, "no such profile"},
	} {
		if rec := sendLocally(s, http.MethodGet, "/debug/pprof/"+path, nil); rec.Code != want.code || !strings.Contains(rec.Body.String(), want.text) {
			t.Errorf("%s = %d %q, want %v", path, rec.Code, rec.Body, want)
		}
	}
	if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest(http.MethodGet, "/debug/pprof/cmdline", nil)); pattern != "" {
		t.Errorf("the default mux has the route %s", pattern)
	}
}
