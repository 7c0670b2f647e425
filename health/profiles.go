package health

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The profiles are served without net/http/pprof. Importing it would add unguarded routes to the default
// mux of every program that imports this package, and one of them shows the command line, which can
// contain passwords.

// snapshotProfiles are the profiles other than that of the CPU. Go collects no others by default.
var snapshotProfiles = []string{"allocs", "goroutine", "heap", "threadcreate"}

const maxProfileSeconds = 600

// profileHandler serves Go's profiles at the paths where go tool pprof expects them.
func (s *Server) profileHandler() http.HandlerFunc {
	guarded := controlHandler(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		_ = rc.SetReadDeadline(time.Time{}) // its expiry would cancel the request
		result := s.profile(r)
		_ = rc.SetWriteDeadline(time.Now().Add(requestTimeout))
		result.write(w)
	})
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Go-Pprof", "1") // makes go tool pprof print the text of an error
		guarded(w, r)
	}
}

func (s *Server) profile(r *http.Request) response {
	name, query := r.PathValue("name"), r.URL.Query()
	debug := slices.Index([]string{"0", "1"}, cmp.Or(query.Get("debug"), "0"))
	switch {
	case name == "profile":
		return s.cpuProfile(r)
	case !slices.Contains(snapshotProfiles, name):
		return textResponse(http.StatusNotFound, "there is no such profile; use profile (for the CPU), "+strings.Join(snapshotProfiles, ", "))
	case query.Has("seconds"):
		return textResponse(http.StatusBadRequest, "seconds applies only to the CPU profile; fetch this one twice, and compare them with go tool pprof -base")
	case debug < 0: // debug=2 would show the values of arguments
		return textResponse(http.StatusBadRequest, "debug must be 0, or 1 for text")
	}
	if name == "heap" {
		runtime.GC() // it describes the last collection, which can be minutes ago
	}
	var body bytes.Buffer
	if err := pprof.Lookup(name).WriteTo(&body, debug); err != nil {
		return textResponse(http.StatusInternalServerError, err.Error())
	}
	if debug > 0 {
		return textResponse(http.StatusOK, body.String())
	}
	return profileResponse(body.Bytes())
}

// cpuProfile ends early, with what it has, if holdfast stops or reloads.
func (s *Server) cpuProfile(r *http.Request) response {
	seconds, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("seconds"), "30"))
	if err != nil || seconds < 1 || seconds > maxProfileSeconds {
		return textResponse(http.StatusBadRequest, fmt.Sprint("seconds must be a whole number from 1 to ", maxProfileSeconds))
	}
	var body bytes.Buffer
	if pprof.StartCPUProfile(&body) != nil {
		return textResponse(http.StatusConflict, "another CPU profile is being recorded; try again when it has finished")
	}
	defer s.limiter.markMutating(r)() // otherwise it would be the oldest request, and be closed first
	select {
	case <-time.After(time.Duration(seconds) * time.Second):
	case <-r.Context().Done():
	}
	pprof.StopCPUProfile()
	return profileResponse(body.Bytes())
}

func profileResponse(body []byte) response {
	return response{code: http.StatusOK, contentType: "application/octet-stream", body: body}
}
