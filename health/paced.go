package health

import (
	"net/http"
	"sync"
	"time"
)

// How often an answer is computed: ten times at once, then ten times a second.
const (
	computeInterval = 100 * time.Millisecond
	computeBurst    = 10

	computeCostFactor = 10 // at most one tenth of the time is spent on it
)

// throttled computes a value at a limited rate, and returns the last one to all calls in between.
// So the cost does not depend on the number of requests.
type throttled[T any] struct {
	compute func() T

	mu     sync.Mutex // guards what follows
	last   T
	nextAt time.Time // when the pace is kept again
}

func (p *throttled[T]) get() T {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.nextAt.Before(now) {
		p.nextAt = now
	}
	if p.nextAt.Sub(now) < computeBurst*computeInterval {
		p.last = p.compute()
		p.nextAt = p.nextAt.Add(max(computeInterval, computeCostFactor*time.Since(now)))
	}
	return p.last
}

// throttleFunc is get for a function that can fail.
func throttleFunc[T any](compute func() (T, error)) func() (T, error) {
	type result struct {
		value T
		err   error
	}
	p := &throttled[result]{compute: func() result {
		value, err := compute()
		return result{value, err}
	}}
	return func() (T, error) {
		res := p.get()
		return res.value, res.err
	}
}

// response is the content of an HTTP response.
type response struct {
	code        int
	contentType string // Content-Type
	body        []byte
	header      map[string]string // additional headers
}

// textResponse returns an answer in plain text.
func textResponse(code int, body string) response {
	return response{code: code, contentType: "text/plain; charset=utf-8", body: []byte(body + "\n")}
}

// throttledHandler returns a handler for an answer that is computed at a limited rate.
func throttledHandler(compute func() response) http.Handler {
	p := &throttled[response]{compute: compute}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { p.get().write(w) })
}

func (r response) write(w http.ResponseWriter) {
	setContentHeaders(w, r.contentType)
	for name, value := range r.header {
		w.Header().Set(name, value)
	}
	w.WriteHeader(r.code)
	_, _ = w.Write(r.body) // the reader may have gone
}

// setContentHeaders sets the content type, and forbids caching and guessing another type.
func setContentHeaders(w http.ResponseWriter, contentType string) {
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
}
