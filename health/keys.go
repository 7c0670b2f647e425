package health

import (
	"net/http"
	"time"
)

// keysDuration is how long one request samples keys.
const keysDuration = 2 * time.Second

// handleKeys samples keys, and responds with the hottest and the largest. It changes nothing, but keys
// can be secrets, so it is guarded like an action. The sampling ends if the requester disconnects.
func (s *Server) handleKeys(w http.ResponseWriter, r *http.Request) {
	if s.sources.SampleKeys == nil {
		http.NotFound(w, r)
		return
	}
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Time{}) // it may have to wait for other requests
	report, err := s.sources.SampleKeys(r.Context(), keysDuration)
	_ = rc.SetWriteDeadline(time.Now().Add(requestTimeout))
	if err != nil {
		textResponse(http.StatusServiceUnavailable, "the sampling was interrupted, because holdfast is stopping or reloading").write(w)
		return
	}
	jsonResponse(report).write(w)
}
