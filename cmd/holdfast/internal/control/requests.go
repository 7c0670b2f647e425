// Package control sends requests to the health server of a running holdfast, which may be another
// release. Its errors are written for users.
//
// Another program may listen at the address, so [Status] and [Fetch] first identify the server. Call
// one of them before [Post].
package control

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/health"
	"holdfast/legible"
)

// listTimeout is how long a holdfast may take to compile a list, which grows with its clients.
const listTimeout = time.Minute

var ErrNothingListens = errors.New("nothing listens there (connection refused)")

// NoHoldfastError means that nothing responds at target, or that another program does.
type NoHoldfastError struct {
	target string
	cause  error
}

func (e NoHoldfastError) Error() string {
	return fmt.Sprintf("no holdfast responds at %s: %v; check that holdfast is running, and give its health.address with -a ADDRESS or -c FILE", e.target, e.cause)
}

func (e NoHoldfastError) Unwrap() error { return e.cause }

// httpResponse is a complete response.
type httpResponse struct {
	code       int
	body       []byte
	identified bool // the sender is known to be a holdfast
}

// getResponse requests path from target. identified is true if target is known to be a holdfast.
func getResponse(ctx context.Context, target, path string, identified bool) (httpResponse, error) {
	c, err := dialHTTP(ctx, target, nil)
	if err != nil {
		return httpResponse{}, NoHoldfastError{target, err}
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if identified {
		c.identified, c.timeout = true, listTimeout
	}
	resp, err := c.request(http.MethodGet, path)
	if err != nil {
		return httpResponse{}, NoHoldfastError{target, err}
	}
	body, err := io.ReadAll(resp.Body)
	switch {
	case err == nil:
		return httpResponse{resp.StatusCode, body, c.identified}, nil
	case c.identified:
		return httpResponse{}, fmt.Errorf("the response from %s is incomplete after %d bytes: %s; try again", target, len(body), c.describe(err))
	}
	return httpResponse{}, NoHoldfastError{target, fmt.Errorf("the response of the HTTP server there is incomplete: %s", c.describe(err))}
}

// Status returns the body of /status. It succeeds only if target is a holdfast.
func Status(ctx context.Context, target string) ([]byte, error) {
	resp, err := getResponse(ctx, target, "/status", false)
	switch {
	case err != nil:
		return nil, err
	case resp.code == http.StatusOK && (resp.identified || isReleasedStatus(resp.body)):
		return resp.body, nil
	case resp.identified:
		return nil, responseError(target, resp.code, resp.body)
	}
	cause := fmt.Sprintf("another program does (its /status is not holdfast's: HTTP %d)", resp.code)
	if strings.HasSuffix(target, ":9121") {
		cause += ", perhaps redis_exporter, which has the same default port"
	}
	return nil, NoHoldfastError{target, errors.New(cause)}
}

// isReleasedStatus recognizes the status of 18176ed and 8f31a87, which send no
// [health.VersionHeader].
func isReleasedStatus(body []byte) bool {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(body, &fields) // any other document has no fields
	for _, name := range []string{"version", "ready", "not_ready", "masters", "sentinels", "listeners"} {
		if fields[name] == nil {
			return false
		}
	}
	return true
}

// Fetch checks that target is a holdfast, and returns its JSON document at path, decoded and as sent.
func Fetch[T any](ctx context.Context, target, path string) (content T, body []byte, err error) {
	body, err = Status(ctx, target)
	if err == nil && path != "/status" {
		var resp httpResponse
		resp, err = getResponse(ctx, target, path, true)
		body = resp.body
		if err == nil && resp.code != http.StatusOK {
			err = responseError(target, resp.code, body)
		}
	}
	if err != nil {
		return content, nil, err
	}
	if err := json.Unmarshal(body, &content); err != nil {
		return content, nil, fmt.Errorf("cannot read the response of the holdfast at %s, which may be another version: %w", target, err)
	}
	return content, body, nil
}

// Probe returns the result of the health probe at path. It fails if target is not a holdfast.
func Probe(ctx context.Context, target, path string) (ok bool, body []byte, err error) {
	resp, err := getResponse(ctx, target, path, false)
	if err == nil && !resp.identified {
		_, err = Status(ctx, target)
	}
	return resp.code == http.StatusOK, resp.body, err
}

// ErrUnsupported means that the running holdfast has no route for a request.
var ErrUnsupported = errors.New("is an older version that does not have this command")

// responseError describes an error response of the holdfast at target.
func responseError(target string, code int, body []byte) error {
	if code == http.StatusNotFound {
		return fmt.Errorf("the holdfast at %s %w", target, ErrUnsupported)
	}
	return fmt.Errorf("the holdfast at %s returned HTTP %d %s: %s", target, code, http.StatusText(code), legible.Line(strings.TrimSpace(string(body))))
}

// Post sends a request that changes state, and copies the lines of its response to w as
// they arrive. It returns the [health.OutcomeTrailer]. The caller must have fetched the status, so
// that no other program gets the request.
func Post(ctx context.Context, target, path string, w io.Writer) (outcome string, err error) {
	c, err := dialControl(ctx, target)
	if err != nil {
		return "", NoHoldfastError{target, err}
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	c.identified, c.timeout = true, 0 // holdfast limits the duration of the action
	resp, err := c.request(http.MethodPost, path)
	if err != nil {
		return "", NoHoldfastError{target, err}
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusAccepted {
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, 2*legible.MaxLineBytes))
		return "", responseError(target, resp.StatusCode, reason)
	}
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		fmt.Fprintln(w, legible.Line(lines.Text()))
	}
	if err := lines.Err(); err != nil {
		return "", fmt.Errorf("the response from %s is incomplete: %s; check the result with holdfast status", target, c.describe(err))
	}
	return resp.Trailer.Get(health.OutcomeTrailer), nil
}

// Running has only a few fields of the status, because the server may be another version.
// Release 18176ed reports neither PID nor Host.
type Running struct {
	PID  int
	Host string
	doctor.Instance

	Ready    bool
	NotReady []string `json:"not_ready"`
	Troubles []doctor.Trouble
}

// FindRunning reports whether the server at the configured health address is a holdfast,
// and returns its status.
func FindRunning(ctx context.Context, cfg *config.Config) (st Running, ok bool) {
	addr, err := DialAddress(cfg.Health.Address)
	if err != nil {
		return Running{}, false
	}
	st, err = fetchRunning(ctx, addr)
	return st, err == nil
}

func fetchRunning(ctx context.Context, addr string) (st Running, err error) {
	if st, _, err = Fetch[Running](ctx, addr, "/status"); err != nil {
		return Running{}, err
	}
	if st.Host != "" {
		host, _ := os.Hostname()
		st.Remote = st.Host != host
	} else {
		host, _, _ := net.SplitHostPort(addr)
		st.Remote = host != "localhost" && !net.ParseIP(host).IsLoopback()
	}
	return st, nil
}
