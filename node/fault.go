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

// noReplyError is the error for a server that was reached and never replied.
type noReplyError struct {
	err     error
	text    string
	hint    string // what an operator may check, in brackets; or ""
	usesTLS bool   // the connection uses TLS
}

func (e *noReplyError) Error() string { return e.text + e.hint }
func (e *noReplyError) Unwrap() error { return e.err }

// Unheard explains why a TLS handshake failed, or why a connection ended before the first
// reply. Both sides must agree on whether to use TLS, and neither says so if they do not. The
// text is the same for each occurrence.
func (s Servers) Unheard(err error) error {
	e := &noReplyError{err: err, text: Bare(err).Error(), usesTLS: s.TLS.Enabled}
	var headerErr tls.RecordHeaderError
	var invalid x509.CertificateInvalidError
	switch {
	case !s.TLS.Enabled && Gone(err):
		e.text = "the connection was closed before any reply"
		e.hint = fmt.Sprintf(" (does the server require TLS? %s)", s.Key)
	case !s.TLS.Enabled:
		return err
	case Gone(err):
		// With TLS there is no reply before the handshake: a server with too many clients just
		// closes the connection. And an alert about a rejected certificate may be lost with
		// data that was sent meanwhile.
		e.text = "the connection was closed during the handshake"
		e.hint = fmt.Sprintf(" (does the server have too many clients, or does it require another certificate? %s)", s.Key)
	case Silent(err), errors.As(err, &headerErr):
		e.hint = fmt.Sprintf(" (does the server use TLS? %s)", s.Key)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && invalid.Cert != nil:
		e.text = fmt.Sprintf("the server's certificate, or one of its authorities', is valid from %s to %s", // Go's text contains the current time
			invalid.Cert.NotBefore.Format(time.RFC3339), invalid.Cert.NotAfter.Format(time.RFC3339))
	}
	if s.TLS.Enabled {
		e.text = "TLS: " + e.text
	}
	return e
}

// Hint returns what an operator may check; "" if there is nothing.
func Hint(err error) string {
	var e *noReplyError
	if errors.As(err, &e) {
		return e.hint
	}
	return ""
}

// Unhinted returns err without what an operator may check, for a server that is known to talk
// to holdfast.
func Unhinted(err error) error {
	var e *noReplyError
	if !errors.As(err, &e) {
		return err
	}
	stripped := *e
	stripped.hint = ""
	return &stripped
}

// Unagreed reports whether the server was reached, but the TLS handshake failed.
func Unagreed(err error) bool {
	var e *noReplyError
	return errors.As(err, &e) && e.usesTLS
}

// Bare removes the addresses that package net repeats around an error, and with them the local
// port, which differs each time.
func Bare(err error) error {
	var e *noReplyError
	if errors.As(err, &e) {
		return e
	}
	var op *net.OpError
	if errors.As(err, &op) && op.Net != "" { // a TLS alert has none, and its text names the sender
		return op.Err
	}
	return err
}

// Silent reports whether err means that no answer came in time, or that packets do not get
// there: the server may still be alive.
func Silent(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout() ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) ||
		slices.ContainsFunc(unreachableErrnos, func(errno syscall.Errno) bool { return errors.Is(err, errno) })
}

// unreachableErrnos lists the kernel's errors for an unreachable address. The last three come from routes
// that say so (ip-route(8): blackhole, prohibit).
var unreachableErrnos = []syscall.Errno{syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.ENETDOWN, syscall.EHOSTDOWN, syscall.EINVAL, syscall.EACCES, syscall.EPERM}

// Gone reports whether err means that the server refused or closed the connection.
func Gone(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.ECONNABORTED) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
