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
	"strings"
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
	var wrongName x509.HostnameError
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
		e.text = describeValidity(invalid.Cert)
	case errors.As(err, &wrongName) && wrongName.Certificate != nil:
		e.text = s.describeWrongName(wrongName) // not a hint, because it is certain
	}
	if s.TLS.Enabled {
		e.text = "TLS: " + e.text
	}
	return e
}

// describeValidity replaces Go's message for a certificate outside its validity period, which
// includes the current time.
func describeValidity(cert *x509.Certificate) string {
	kind, problem := "the server's certificate", "has expired; renew it"
	if cert.IsCA {
		kind = "the CA certificate"
	}
	if time.Now().Before(cert.NotBefore) {
		problem = "is not yet valid; check the clocks"
	}
	return fmt.Sprintf("%s %.200q, which is valid from %s to %s, %s", kind, cert.Subject, cert.NotBefore.Format(time.RFC3339), cert.NotAfter.Format(time.RFC3339), problem)
}

// describeWrongName explains a certificate that is not valid for the server's name, with the
// settings that would accept it.
func (s Servers) describeWrongName(e x509.HostnameError) string {
	setting := s.Key + ".verify: ca"
	if s.TLS.CAFile == "" {
		setting += " and " + s.Key + ".ca_file"
	}
	other := "set " + s.Key + ".server_name to a name in the certificate"
	if len(e.Certificate.DNSNames)+len(e.Certificate.IPAddresses) == 0 {
		other = "issue a certificate with a subject alternative name"
	}
	return fmt.Sprintf("%.300s; set %s to verify the CA but not the name, or %s", e, setting, other)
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

// IsCertificateError reports whether text, which is that of an error from this package, says that
// either side may have rejected the other's certificate.
func IsCertificateError(text string) bool {
	return strings.HasPrefix(text, "TLS: ") && strings.Contains(text, "certificate")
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
