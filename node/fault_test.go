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

// The words of one trouble are the same each time, or it would be logged each time.
func TestStripAddrs(t *testing.T) {
	cause := errors.New("reset")
	read := &net.OpError{Op: "read", Net: "tcp", Source: &net.TCPAddr{Port: 50123}, Err: cause}
	if got := Bare(fmt.Errorf("wrapped: %w", read)); got != cause {
		t.Errorf("%v", got)
	}
	alert := &net.OpError{Op: "remote error", Err: tls.AlertError(42)}
	if got := Bare(alert).Error(); !strings.HasPrefix(got, "remote error: tls:") {
		t.Error(got)
	}
}

// The kernel's errors, by what they say of the other side.
func TestErrorKinds(t *testing.T) {
	for _, errno := range unreachableErrnos {
		if err := (&net.OpError{Op: "dial", Err: errno}); !Silent(err) || Gone(err) {
			t.Errorf("%v", err)
		}
	}
	for _, err := range []error{io.EOF, &net.OpError{Op: "read", Err: syscall.ECONNRESET}} {
		if !Gone(err) || Silent(err) || Refused(err) {
			t.Errorf("%v", err)
		}
	}
	if err := errors.New("x"); Gone(err) || Silent(err) || Refused(err) {
		t.Errorf("%v", err)
	}
}
