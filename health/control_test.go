package health

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/proxy"
	"holdfast/sentinel"
)

const formType = "application/x-www-form-urlencoded"

// postBody sends a local request. Its length is not announced unless body is a *strings.Reader.
func postBody(s *Server, target, contentType string, body io.Reader) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, target, body)
	r.RemoteAddr, r.Host = localPeer, "localhost"
	r.Header.Set("Content-Type", contentType)
	rec := httptest.NewRecorder()
	s.routes.ServeHTTP(rec, r)
	return rec
}

// Ignoring the parameters would turn a dry run into a switchover.
func TestUnreadableParametersAreRefused(t *testing.T) {
	s := healthyFixture().server()
	s.sources.Switchover = func(context.Context, sentinel.Switchover) error {
		t.Error("a switchover was started")
		return io.EOF
	}
	const multipartType, part = "multipart/form-data; boundary=x", "--x\r\nContent-Disposition: form-data; name=\"dry_run\"\r\n\r\ntrue"
	padding := strings.Repeat("x", maxFormBytes)
	for _, c := range []struct {
		query, contentType, body string
		want                     int
	}{
		{"", formType, "dry_run=true&note=" + padding, http.StatusRequestEntityTooLarge},
		{"", multipartType, part + padding + "\r\n--x--\r\n", http.StatusRequestEntityTooLarge},
		{"", formType, "dry_run=true;to=a", http.StatusBadRequest},
		{"", multipartType, part, http.StatusBadRequest},
		{"&dry_run=true;to=a", formType, "", http.StatusBadRequest},
	} {
		for _, body := range []io.Reader{strings.NewReader(c.body), io.MultiReader(strings.NewReader(c.body))} {
			if rec := postBody(s, "/switchover?master=mymaster"+c.query, c.contentType, body); rec.Code != c.want {
				t.Errorf("%q %.40q as %T: %d %s", c.query, c.body, body, rec.Code, rec.Body)
			}
		}
	}
}

// Without its parameter, a yield moves all addresses.
func TestYieldAcceptsFormParameters(t *testing.T) {
	s, got := healthyFixture().server(), ""
	s.sources.Yield = func(_ context.Context, name string, _ func(string)) error {
		got = name
		return nil
	}
	if postBody(s, "/yield", formType, strings.NewReader("vip=redis")); got != "redis" {
		t.Errorf("vip = %q, want redis", got)
	}
}

func TestEveryResponseIdentifiesHoldfast(t *testing.T) {
	s := healthyFixture().server()
	for _, path := range []string{"/healthz", "/readyz?master=nonsense", "/status", "/reload", "/nonsense"} {
		rec := httptest.NewRecorder()
		if s.routes.ServeHTTP(rec, httptest.NewRequest(http.MethodGet, path, nil)); rec.Header().Get(VersionHeader) == "" {
			t.Errorf("%s: headers %v", path, rec.Header())
		}
	}
}

// slowResponseWriter takes half of requestTimeout for each partBytes, and obeys its deadline.
type slowResponseWriter struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *slowResponseWriter) SetWriteDeadline(deadline time.Time) error {
	w.deadline = deadline
	return nil
}

func (w *slowResponseWriter) Write(p []byte) (int, error) {
	<-time.After(requestTimeout / 2 * time.Duration(len(p)) / partBytes) // synctest's fake clock
	if time.Now().After(w.deadline) {
		return 0, context.DeadlineExceeded
	}
	return w.ResponseRecorder.Write(p)
}

func TestClientListMayTakeLongerThanRequestTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := healthyFixture().server()
		s.sources.Clients = func() []proxy.ClientStats { return []proxy.ClientStats{{Name: strings.Repeat("n", 3*partBytes)}} }
		w := &slowResponseWriter{httptest.NewRecorder(), time.Now().Add(requestTimeout)}
		s.routes.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/clients", nil))
		if !strings.HasSuffix(w.Body.String(), "]\n") {
			t.Errorf("the response ends after %d bytes", w.Body.Len())
		}
	})
}
