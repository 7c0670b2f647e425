package control

import (
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestSilentServerTimesOut(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	defer server.Close()
	c := &httpConn{Conn: client, host: "localhost", timeout: 1}
	if _, err := c.request(http.MethodGet, "/status"); err == nil || !strings.Contains(err.Error(), "no response within") {
		t.Errorf("error = %v", err)
	}
}

func TestDialAddressMapsWildcardToLoopback(t *testing.T) {
	for address, want := range map[string]string{
		":9121": "127.0.0.1:9121", "0.0.0.0:9121": "127.0.0.1:9121", "[::]:9121": "[::1]:9121",
		"10.0.0.7:9121": "10.0.0.7:9121", "redis.internal:9121": "redis.internal:9121",
	} {
		if got, err := DialAddress(address); got != want {
			t.Errorf("DialAddress(%s) = %q, %v", address, got, err)
		}
	}
	if _, err := DialAddress(""); err == nil {
		t.Error("DialAddress accepted an empty address")
	}
}
