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
	address := flags.String("a", "", "`address` of its health listener, host:port")
	file := flags.String("c", "", "its configuration `file`; without it and -a, "+healthEnvVar+" or the default address")
	return func(out streams) (string, bool) {
		if *address != "" && *file != "" {
			fmt.Fprintln(out.err, "holdfast: -a and -c both tell the address; give one of them")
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
		return "", fmt.Errorf("%q is not host:port", address)
	}
	if port == "0" {
		return "", errors.New("health.address has port 0, so the system chose a port; give the address from the log with -a")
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
	if err == nil {
		err = fmt.Errorf("%s answered %d %s; is it the health address of a holdfast?", target, status, http.StatusText(status))
	}
	fmt.Fprintln(out.err, "holdfast:", err)
	return nil, exitUnreachable, false
}
