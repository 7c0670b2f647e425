package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	requestTimeout   = 5 * time.Second
	maxResponseBytes = 16 << 20
)

// httpRequest sends one request. It ignores the proxy environment variables.
func httpRequest(ctx context.Context, method, url string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, err
	}
	return (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
}

// httpGet sends a GET request and returns the status code and body of the response.
func httpGet(ctx context.Context, url string) (code int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := httpRequest(ctx, http.MethodGet, url)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return resp.StatusCode, body, err
}

// fetch gets path from the holdfast at target. If ok is false, fetch has printed the error and the
// command must exit with code.
func fetch(ctx context.Context, target, path string, out streams) (body []byte, code int, ok bool) {
	status, body, err := httpGet(ctx, "http://"+target+path)
	if err == nil && status == http.StatusOK {
		return body, exitOK, true
	}
	if err != nil {
		printUnreachable(target, err, out)
	} else {
		fmt.Fprintf(out.err, "holdfast: %s returned HTTP %d %s; is this the health.address of a holdfast?\n", target, status, http.StatusText(status))
	}
	return nil, exitUnreachable, false
}

// printUnreachable reports that a request to target got no valid HTTP response.
func printUnreachable(target string, err error, out streams) {
	fmt.Fprintf(out.err, "holdfast: no holdfast responds at %s: %v; check that it is running and that this is its health.address (see -a and -c)\n", target, err)
}
