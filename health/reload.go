package health

import (
	"net/http"
	"os"
	"syscall"
	"time"
)

// Reload describes the handover that started this process, and the last failed reload since then.
type Reload struct {
	TookOver time.Time `json:"took_over,omitzero"` // when this process took over from the old one; omitted if it was not started by a reload
	Clients  int       `json:"clients"`            // clients handed over to this process
	Longest  float64   `json:"longest_wait"`       // longest time that one of these clients waited, in seconds
	Stayed   int       `json:"stayed"`             // clients that the old process has not handed over yet
	Began    time.Time `json:"began,omitzero"`     // when the last failed reload started
	Failed   time.Time `json:"failed,omitzero"`    // when that reload failed
	Fault    string    `json:"fault,omitempty"`    // why that reload failed
}

// handleReload sends SIGHUP to this process. The outcome appears in /status, served by either this
// process or the new one.
func (s *Server) handleReload(w http.ResponseWriter, _ *http.Request) {
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		textResponse(http.StatusInternalServerError, err.Error()).write(w)
		return
	}
	textResponse(http.StatusAccepted, "reload requested; see /status for the result").write(w)
}
