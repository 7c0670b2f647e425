package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"time"
)

const (
	requestTimeout   = 5 * time.Second
	maxResponseBytes = 16 << 20
)

// targetFlags defines the flags -a and -c, which select a running holdfast. The returned function
// evaluates them and returns the health address of that instance.
func targetFlags(flags *flag.FlagSet) func(out streams) (target string, ok bool) {
	address := flags.String("a", "", "health `address` of the running holdfast, as host:port")
	file := flags.String("c", "", "read the health address from this configuration `file`; without -a and -c, "+healthEnvVar+" or the default address is used")
	return func(out streams) (string, bool) {
		if *address != "" && *file != "" {
			fmt.Fprintln(out.err, "holdfast: -a and -c both set the health address; use only one of them")
			return "", false
		}
		if *address == "" {
			configured, ok := configuredHealthAddress(*file, out)
			if !ok {
				return "", false
			}
			*address = configured
		}
		target, err := dialAddress(*address)
		if err != nil {
			fmt.Fprintln(out.err, "holdfast:", err)
			return "", false
		}
		return target, true
	}
}

// dialAddress converts a listen address to an address to dial: a wildcard host becomes the loopback
// address.
func dialAddress(address string) (string, error) {
	if address == "" {
		return "", errors.New("health.address is empty, so this holdfast has no HTTP server")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("health address %q is not host:port", address)
	}
	if port == "0" {
		return "", errors.New("health.address has port 0, so the system chose a port; find the address in holdfast's log and pass it with -a")
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip == netip.IPv4Unspecified() {
		host = "127.0.0.1"
	} else if err == nil && ip == netip.IPv6Unspecified() {
		host = "::1"
	}
	return net.JoinHostPort(host, port), nil
}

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
