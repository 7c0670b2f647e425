package doctor

import (
	"net"

	"holdfast/config"
)

// checkAnnouncedHosts reports listeners whose certificate is not valid for the host that they
// announce.
func checkAnnouncedHosts(l *troubleList, cfg *config.Config) {
	for _, listener := range cfg.Listeners {
		host, _, err := net.SplitHostPort(listener.Announce)
		if err != nil || !listener.TLS.On() {
			continue
		}
		if keys, err := listener.TLS.Keys(); err == nil { // the files were readable a moment ago
			if err := keys.Current().Certificate.Leaf.VerifyHostname(host); err != nil {
				addCertificateMismatch(l, listener.Master, listener.Address, listener.Announce, err)
			}
		}
	}
}

func addCertificateMismatch(l *troubleList, master, listener, announce string, err error) {
	l.add("certificate-mismatch", master, announce, "listener %s announces %s, but clients that verify this host reject the certificate (%v); add the host to the certificate, or change announce",
		listener, announce, err)
}
