package proxy

import (
	"crypto/tls"
	"errors"
	"strings"

	"holdfast/config"
	"holdfast/node"
)

// With tls-auth-clients-user, a node logs a connection in as the user that its certificate names.
// The certificate is holdfast's, so only the clients of a listener with trust may have that
// login. A password replaces it; on any other connection it is dropped before a client gets there.

var (
	errCertLoginNotGranted = errors.New("the node requires a login and grants none to holdfast's certificate, on which a listener with trust relies " +
		"(check tls-auth-clients-user, or set redis.password)")
	errCertLoginNotDropped = errors.New("the node may have logged in holdfast's certificate, and refuses the RESET that keeps clients from inheriting that login " +
		"(allow RESET, or turn tls-auth-clients-user off)")
)

// clientCertificate returns the certificate that holdfast presents; nil if there is none.
func clientCertificate(t config.ClientTLS) *tls.Certificate {
	if t.Keys() == nil {
		return nil
	}
	return t.Keys().Current().Certificate
}

// usesCertLogin reports whether clients without a login are the user of holdfast's certificate.
func (lis *listener) usesCertLogin() bool { return lis.cfg.Trust && lis.redisLogin.Password == "" }

// helloAsDefault is Login without a password, on a connection that must be the default user's,
// or not logged in if that user requires a password.
func (h *handshake) helloAsDefault(resp3 bool, options []string) error {
	_, err := h.Do("RESET")
	if err != nil && !node.Refused(err) || isErrorReply(err, "ERR max number of clients") || isErrorReply(err, "DENIED") {
		return err // after these two the node closes the connection
	}
	reset := err == nil
	if err := h.Login(config.Login{}, resp3, options...); err != nil || reset {
		return err
	}
	return h.switchToDefaultUser(resp3)
}

// switchToDefaultUser stands in for RESET, which came with Redis 6.2 and can be renamed. It returns an
// error unless the connection is known to have nothing from the certificate.
func (h *handshake) switchToDefaultUser(resp3 bool) error {
	if h.Greeting == nil { // no HELLO has told whether the connection is logged in
		if _, err := h.Do("PING"); isErrorReply(err, "NOAUTH") {
			return nil
		} else if err != nil && !node.Refused(err) {
			return err
		}
	}
	// An empty password is accepted only if the default user is open to everybody.
	err := h.LoginAs("default", "", resp3)
	switch {
	case !node.Refused(err):
		return err
	case isErrorReply(err, "ERR wrong number of arguments"):
		return nil // before Redis 6 there are no users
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
