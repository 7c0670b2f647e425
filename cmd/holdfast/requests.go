package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"holdfast/health"
	"holdfast/legible"
)

// listTimeout is how long a holdfast may take to compile a list, which grows with its clients.
const listTimeout = time.Minute

var errNothingListens = errors.New("nothing listens there (connection refused)")

// noHoldfastError means that nothing responds at target, or that another program does.
type noHoldfastError struct {
	target string
	cause  error
}

func (e noHoldfastError) Error() string {
	return fmt.Sprintf("no holdfast responds at %s: %v; check that holdfast is running, and give its health.address with -a ADDRESS or -c FILE", e.target, e.cause)
}

func (e noHoldfastError) Unwrap() error { return e.cause }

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
		return httpResponse{}, noHoldfastError{target, err}
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if identified {
		c.identified, c.timeout = true, listTimeout
	}
	resp, err := c.request(http.MethodGet, path)
	if err != nil {
		return httpResponse{}, noHoldfastError{target, err}
	}
	body, err := io.ReadAll(resp.Body)
	switch {
	case err == nil:
		return httpResponse{resp.StatusCode, body, c.identified}, nil
	case c.identified:
		return httpResponse{}, fmt.Errorf("the response from %s is incomplete after %d bytes: %s; try again", target, len(body), c.describe(err))
	}
	return httpResponse{}, noHoldfastError{target, fmt.Errorf("the response of the HTTP server there is incomplete: %s", c.describe(err))}
}

// fetchStatus returns the body of /status. It succeeds only if target is a holdfast.
func fetchStatus(ctx context.Context, target string) ([]byte, error) {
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
	return nil, noHoldfastError{target, errors.New(cause)}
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

// fetch checks that target is a holdfast, and returns its JSON document at path, decoded and as sent.
func fetch[T any](ctx context.Context, target, path string) (content T, body []byte, err error) {
	body, err = fetchStatus(ctx, target)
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

// errUnsupported means that the running holdfast has no route for a request.
var errUnsupported = errors.New("is an older version that does not have this command")

// responseError describes an error response of the holdfast at target.
func responseError(target string, code int, body []byte) error {
	if code == http.StatusNotFound {
		return fmt.Errorf("the holdfast at %s %w", target, errUnsupported)
	}
	return fmt.Errorf("the holdfast at %s returned HTTP %d %s: %s", target, code, http.StatusText(code), legible.Line(strings.TrimSpace(string(body))))
}

// postControl sends a request that changes state, and copies the lines of its response to w as
// they arrive. It returns the [health.OutcomeTrailer]. The caller must have fetched the status, so
// that no other program gets the request.
func postControl(ctx context.Context, target, path string, w io.Writer) (outcome string, err error) {
	c, err := dialControl(ctx, target)
	if err != nil {
		return "", noHoldfastError{target, err}
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	c.identified, c.timeout = true, 0 // holdfast limits the duration of the action
	resp, err := c.request(http.MethodPost, path)
	if err != nil {
		return "", noHoldfastError{target, err}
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

// postAndStream runs an action on the holdfast at target, prints its progress, and returns the exit
// code. The caller must have fetched the status.
func postAndStream(ctx context.Context, target, path string, out streams) int {
	switch outcome, err := postControl(ctx, target, path, out.out); {
	case err != nil:
		return out.report(err)
	case outcome == health.OutcomeDone:
		return exitOK
	case outcome != health.OutcomeFailed: // otherwise the last line of the response was the error
		fmt.Fprintf(out.err, "holdfast: %s did not report whether the request succeeded\n", target)
	}
	return exitFailure
}
