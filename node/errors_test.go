package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
)

// A recurring error must have the same text each time, or each occurrence would be logged as new.
func TestStripAddrsReturnsBareCause(t *testing.T) {
	cause := errors.New("reset")
	read := &net.OpError{Op: "read", Net: "tcp", Source: &net.TCPAddr{Port: 50123}, Err: cause}
	if got := StripAddrs(fmt.Errorf("wrapped: %w", read)); got != cause {
		t.Errorf("StripAddrs = %v, want the bare cause", got)
	}
	alert := &net.OpError{Op: "remote error", Err: tls.AlertError(42)}
	if got := StripAddrs(alert).Error(); !strings.HasPrefix(got, "remote error: tls:") {
		t.Error(got)
	}
}

// Errors are classified by what they imply about the server.
func TestErrorsAreClassifiedAsUnreachableOrClosed(t *testing.T) {
	for _, errno := range unreachableErrnos {
		if err := (&net.OpError{Op: "dial", Err: errno}); !IsUnreachable(err) || IsConnClosed(err) {
			t.Errorf("%v: want unreachable only", err)
		}
	}
	for _, err := range []error{io.EOF, &net.OpError{Op: "read", Err: syscall.ECONNRESET}} {
		if !IsConnClosed(err) || IsUnreachable(err) || Refused(err) {
			t.Errorf("%v: want closed only", err)
		}
	}
	if err := errors.New("x"); IsConnClosed(err) || IsUnreachable(err) || Refused(err) {
		t.Errorf("%v: want no classification", err)
	}
}
