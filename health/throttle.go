package health

import (
	"net/http"
	"sync"
	"time"
)

// A throttled value is recomputed at most ten times a second, after an initial burst of ten.
const (
	computeInterval = 100 * time.Millisecond
	computeBurst    = 10

	computeCostFactor = 10 // caps computation at a tenth of wall time
)

// throttled recomputes a value at a limited rate and returns the cached value in between, so the
// cost does not grow with the number of requests.
type throttled[T any] struct {
	compute func() T

	mu     sync.Mutex // guards the fields below
	last   T
	nextAt time.Time // when the burst allowance is fully restored
}

func (t *throttled[T]) get() T {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if t.nextAt.Before(now) {
		t.nextAt = now
	}
	if t.nextAt.Sub(now) < computeBurst*computeInterval {
		t.last = t.compute()
		t.nextAt = t.nextAt.Add(max(computeInterval, computeCostFactor*time.Since(now)))
	}
	return t.last
}

// throttleFunc returns a throttled version of a function that can fail.
func throttleFunc[T any](compute func() (T, error)) func() (T, error) {
	type result struct {
		value T
		err   error
	}
	t := &throttled[result]{compute: func() result {
		value, err := compute()
		return result{value, err}
	}}
	return func() (T, error) {
		res := t.get()
		return res.value, res.err
	}
}

// response is a complete HTTP response.
type response struct {
	code        int
	contentType string
	body        []byte
	header      map[string]string // additional headers
}

// textResponse returns a plain-text response.
func textResponse(code int, body string) response {
	return response{code: code, contentType: "text/plain; charset=utf-8", body: []byte(body + "\n")}
}

// throttledHandler serves a response that is recomputed at a limited rate.
func throttledHandler(compute func() response) http.Handler {
	t := &throttled[response]{compute: compute}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { t.get().write(w) })
}

func (r response) write(w http.ResponseWriter) {
	setContentHeaders(w, r.contentType)
	for name, value := range r.header {
		w.Header().Set(name, value)
	}
	w.WriteHeader(r.code)
	_, _ = w.Write(r.body) // the client may have disconnected
}

// setContentHeaders sets the content type and disables caching and MIME sniffing.
func setContentHeaders(w http.ResponseWriter, contentType string) {
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
}
