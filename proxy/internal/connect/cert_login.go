package connect

import (
	"crypto/tls"
	"errors"
	"strings"

	"holdfast/config"
	"holdfast/node"
)

// With tls-auth-clients-user, a node logs a connection in as the user named in its client
// certificate. That certificate is holdfast's, so only clients of a listener with trust may use
// this login. A password login replaces it. On any other connection, it is dropped before a client
// is attached.

var (
	errCertLoginNotGranted = errors.New("the node requires a login but does not log holdfast in by its certificate, which a listener with trust needs " +
		"(check tls-auth-clients-user, or set redis.password)")
	errCertLoginNotDropped = errors.New("the node may have logged holdfast in by its certificate, and refuses the RESET that prevents clients from inheriting that login " +
		"(allow RESET, or turn tls-auth-clients-user off)")
)

// clientCertificate returns the certificate that holdfast presents to nodes, or nil.
func clientCertificate(t config.ClientTLS) *tls.Certificate {
	if t.Keys() == nil {
		return nil
	}
	return t.Keys().Current().Certificate
}

// helloAsDefault is like Login without a password, but ensures that the connection ends up as the
// default user, or not logged in if that user requires a password.
func (h *handshake) helloAsDefault(resp3 bool, options []string) error {
	_, err := h.Do("RESET")
	if err != nil && !node.Refused(err) || isErrorReply(err, "ERR max number of clients") || isErrorReply(err, "DENIED") {
		return err // the node closes the connection after these two errors
	}
	wasReset := err == nil
	if err := h.Login(config.Login{}, resp3, options...); err != nil || wasReset {
		return err
	}
	return h.switchToDefaultUser(resp3)
}

// switchToDefaultUser is the fallback for RESET, which requires Redis 6.2 and can be renamed. It
// returns an error unless the connection is known not to have the certificate's login.
func (h *handshake) switchToDefaultUser(resp3 bool) error {
	if h.Greeting == nil { // there is no HELLO reply that shows whether the connection is logged in
		if _, err := h.Do("PING"); isErrorReply(err, "NOAUTH") {
			return nil
		} else if err != nil && !node.Refused(err) {
			return err
		}
	}
	// An empty password is only accepted if the default user needs none.
	err := h.LoginAs("default", "", resp3)
	switch {
	case !node.Refused(err):
		return err
	case isErrorReply(err, "ERR wrong number of arguments"):
		return nil // there are no users before Redis 6
	case isErrorReply(err, "ERR unknown command") && h.certificate.Leaf.Subject.CommonName != "default":
		reply, err := h.Do("ACL", "WHOAMI")
		if err != nil && !node.Refused(err) {
			return err
		}
		if err == nil && string(reply) == "$7\r\ndefault\r\n" {
			return nil
		}
	}
	return errCertLoginNotDropped
}

// isErrorReply reports whether err is an error reply that begins with prefix.
func isErrorReply(err error, prefix string) bool {
	var refusal node.Refusal
	return errors.As(err, &refusal) && strings.HasPrefix(string(refusal), prefix)
}
