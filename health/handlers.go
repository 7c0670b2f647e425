package health

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"holdfast/legible"
)

// healthzTimeout is how long the event loops have to respond. If one takes longer, its clients are
// stalled.
const healthzTimeout = 2 * time.Second

// healthz returns 200 while the event loops respond; otherwise the process should be restarted. It
// ignores the state of Redis and the Sentinels, because restarting holdfast would not help them.
func (s *Server) healthz() response {
	ctx, cancel := context.WithTimeout(context.Background(), healthzTimeout) // not the request's context: other requests may share this response
	defer cancel()
	if err := s.sources.Alive(ctx); err != nil {
		return textResponse(http.StatusServiceUnavailable, err.Error())
	}
	return textResponse(http.StatusOK, "ok")
}

func (s *Server) statusJSON() response {
	return jsonResponse(s.status())
}

// jsonResponse returns a response with content encoded as JSON.
func jsonResponse(content any) response {
	body, err := json.MarshalIndent(content, "", "  ")
	if err != nil {
		return textResponse(http.StatusInternalServerError, err.Error())
	}
	return response{code: http.StatusOK, contentType: "application/json", body: legible.JSON(append(body, '\n'))}
}
