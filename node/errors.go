package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

// noReplyError is the error for a server that was reached but never replied.
type noReplyError struct {
	err     error
	text    string
	hint    string // optional advice for the operator, in parentheses
	usesTLS bool
}

func (e *noReplyError) Error() string { return e.text + e.hint }
func (e *noReplyError) Unwrap() error { return e.err }

// ExplainNoReply wraps an error from a failed TLS handshake, or from a connection that closed
// before the first reply, with its likely cause. Both sides must agree on whether to use TLS, and
// neither reports a mismatch. The same problem always produces the same text.
func (s Servers) ExplainNoReply(err error) error {
	e := &noReplyError{err: err, text: StripAddrs(err).Error(), usesTLS: s.TLS.Enabled}
	var headerErr tls.RecordHeaderError
	var invalid x509.CertificateInvalidError
	switch {
	case !s.TLS.Enabled && IsConnClosed(err):
		e.text = "connection closed before any reply"
		e.hint = fmt.Sprintf(" (does the server require TLS? see %s)", s.Key)
	case !s.TLS.Enabled:
		return err
	case IsConnClosed(err):
		// A TLS server cannot send an error reply before the handshake, so one with too many
		// clients just closes the connection. An alert about a rejected certificate may also be
		// lost if data was sent in the meantime.
		e.text = "connection closed during the handshake"
		e.hint = fmt.Sprintf(" (does the server have too many clients, or does it require another certificate? see %s)", s.Key)
	case IsUnreachable(err), errors.As(err, &headerErr):
		e.hint = fmt.Sprintf(" (does the server use TLS? see %s)", s.Key)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && invalid.Cert != nil:
		e.text = fmt.Sprintf("the server's certificate or a CA certificate has expired or is not yet valid: it is valid from %s to %s", // Go's own message includes the current time
			invalid.Cert.NotBefore.Format(time.RFC3339), invalid.Cert.NotAfter.Format(time.RFC3339))
	}
	if s.TLS.Enabled {
		e.text = "TLS: " + e.text
	}
	return e
}

// Hint returns the advice that ExplainNoReply added to err, or "".
func Hint(err error) string {
	var e *noReplyError
	if errors.As(err, &e) {
		return e.hint
	}
	return ""
}

// WithoutHint returns err without its hint. Use it for a server that is known to work with
// holdfast's settings.
func WithoutHint(err error) error {
	var e *noReplyError
	if !errors.As(err, &e) {
		return err
	}
	stripped := *e
	stripped.hint = ""
	return &stripped
}

// IsTLSFailure reports whether the server was reached but the TLS handshake failed.
func IsTLSFailure(err error) bool {
	var e *noReplyError
	return errors.As(err, &e) && e.usesTLS
}

// StripAddrs removes the addresses that package net adds to an error. They include the local port,
// which would make each occurrence of the error differ.
func StripAddrs(err error) error {
	var e *noReplyError
	if errors.As(err, &e) {
		return e
	}
	var op *net.OpError
	if errors.As(err, &op) && op.Net != "" { // a TLS alert has no Net, and its text says which side sent it
		return op.Err
	}
	return err
}

// IsUnreachable reports whether err is a timeout or a routing error. In both cases the server may
// still be running.
func IsUnreachable(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout() ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) ||
		slices.ContainsFunc(unreachableErrnos, func(errno syscall.Errno) bool { return errors.Is(err, errno) })
}

// unreachableErrnos are the kernel's errors for an unreachable address. The last three come from
// blackhole and prohibit routes; see ip-route(8).
var unreachableErrnos = []syscall.Errno{syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.ENETDOWN, syscall.EHOSTDOWN, syscall.EINVAL, syscall.EACCES, syscall.EPERM}

// IsConnClosed reports whether err means that the server refused or closed the connection.
func IsConnClosed(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.ECONNABORTED) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
