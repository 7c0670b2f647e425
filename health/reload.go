package health

import (
	"net/http"
	"os"
	"syscall"
	"time"
)

// Reload describes how this process took over from another one, and why a later reload failed.
type Reload struct {
	TookOver time.Time `json:"took_over,omitzero"` // when this process took over; missing if it did not
	Clients  int       `json:"clients"`            // clients taken over
	Longest  float64   `json:"longest_wait"`       // seconds that one of them was not served
	Stayed   int       `json:"stayed"`             // clients that stayed with the previous process for now
	Began    time.Time `json:"began,omitzero"`     // when the last reload that failed began
	Failed   time.Time `json:"failed,omitzero"`    // when it failed
	Fault    string    `json:"fault,omitempty"`    // why it failed
}

// handleReload does the same as a HUP signal. The status shows the outcome, in this process or in the
// one that has taken over.
func (s *Server) handleReload(w http.ResponseWriter, r *http.Request) {
	if reason := nonLocalReason(r); reason != "" {
		textResponse(http.StatusForbidden, reason).write(w)
		return
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		textResponse(http.StatusInternalServerError, err.Error()).write(w)
		return
	}
	textResponse(http.StatusAccepted, "a successor is started").write(w)
}
