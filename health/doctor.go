package health

import (
	"encoding/json"
	"net/http"
	"time"

	"holdfast/doctor"
)

// examination is the response to POST /doctor. Troubles has only what the examination has found; the
// status has the rest.
type examination struct {
	Attempts []attempt        `json:"attempts"`
	Troubles []doctor.Trouble `json:"troubles"`
}

type attempt struct {
	Outcome doctor.Outcome `json:"outcome"`
	Text    string         `json:"text"`
}

// handleDoctor runs doctor's examination with this process' configuration, so that no password has
// to leave it. It changes nothing, but connects to every server, so it is guarded like an action and
// only one runs at a time.
func (s *Server) handleDoctor(w http.ResponseWriter, r *http.Request) {
	if s.sources.Config == nil {
		http.NotFound(w, r)
		return
	}
	s.actions.Add(1)
	defer s.actions.Done()
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Time{}) // each step of the examination has its own timeout

	result := s.examine(r)

	_ = rc.SetWriteDeadline(time.Now().Add(requestTimeout))
	result.write(w)
}

func (s *Server) examine(r *http.Request) response {
	s.examining.Lock()
	defer s.examining.Unlock()
	var instance doctor.Instance // is defined as a part of the status
	status, err := json.Marshal(s.status())
	if err == nil {
		err = json.Unmarshal(status, &instance)
	}
	if err != nil {
		return textResponse(http.StatusInternalServerError, err.Error())
	}
	report := doctor.ExamineRunning(r.Context(), s.sources.Config, &instance)
	if r.Context().Err() != nil { // the servers would look unreachable
		return textResponse(http.StatusServiceUnavailable, "the examination was interrupted, because holdfast is stopping or reloading")
	}
	result := examination{Attempts: []attempt{}, Troubles: nonNil(report.Troubles)}
	for _, a := range report.Attempts {
		result.Attempts = append(result.Attempts, attempt(a))
	}
	return jsonResponse(result)
}
