package health

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"holdfast/legible"
)

// VersionHeader is set in every response, so that a client can tell holdfast from another program
// at the same address. Releases 18176ed and 8f31a87 do not send it.
const VersionHeader = "Holdfast-Version"

func withVersionHeader(version string, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(VersionHeader, cmp.Or(version, "unknown"))
		handler.ServeHTTP(w, r)
	})
}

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

// jsonHandler serves content as JSON, recomputed at a limited rate. The document may have any size,
// because requestTimeout applies to each part of it.
func jsonHandler(content func() any) http.Handler {
	handler := throttledHandler(func() response { return jsonResponse(content()) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.ServeHTTP(partWriter{w}, r) })
}

// partBytes is how much of a response a client must read within requestTimeout.
const partBytes = 1 << 20

// partWriter renews the write deadline for each part of a response.
type partWriter struct{ http.ResponseWriter }

func (w partWriter) Write(body []byte) (written int, err error) {
	for part := range slices.Chunk(body, partBytes) {
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(requestTimeout))
		n, err := w.ResponseWriter.Write(part)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// jsonResponse returns a response with content encoded as JSON.
func jsonResponse(content any) response {
	body, err := json.MarshalIndent(content, "", "  ")
	if err != nil {
		return textResponse(http.StatusInternalServerError, err.Error())
	}
	return response{code: http.StatusOK, contentType: "application/json", body: legible.JSON(append(body, '\n'))}
}
