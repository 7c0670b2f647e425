package doctor

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// expiryWarnPeriod is how long before its expiry a certificate is reported.
const expiryWarnPeriod = 7 * 24 * time.Hour

// CertificateSource is a file or a server with certificates that holdfast depends on. One of Key,
// Listener, Node and Sentinel is set.
type CertificateSource struct {
	Key                      string // configuration key of a section for its cert_file, or of a CA file
	Listener, Node, Sentinel string // address
	Fault                    string // why the changed files of a section cannot be loaded

	master       string
	owner        string // the beginning of a trouble's text
	remedy       string
	certificates []certificate
}

// certificate is what a trouble says about a certificate.
type certificate struct {
	kind    string
	subject string // as a suffix for the text; "" if unknown
	expires time.Time
}

// Expires returns when the first of the certificates expires, or the zero time if there is none.
func (c CertificateSource) Expires() (first time.Time) {
	for _, cert := range c.certificates {
		if first.IsZero() || cert.expires.Before(first) {
			first = cert.expires
		}
	}
	return first
}

func (c CertificateSource) about() string { return cmp.Or(c.Key, c.Listener, c.Node, c.Sentinel) }

// CertificateSources returns the certificate files and CA files in use, and the nodes and Sentinels
// that have presented a certificate.
func (s Snapshot) CertificateSources() (all []CertificateSource) {
	for i, listener := range s.Proxy.Listeners {
		if t := listener.TLS; t != nil {
			owner := "listener " + listener.Address
			source := certFileSource(owner+": the", t.Files, t.Expires, t.Fault)
			source.Listener = listener.Address
			all = append(all, source)
			if t.Files != nil && t.Files.CAFile != "" {
				all = append(all, s.clientCASource(fmt.Sprintf("listeners[%d].tls.client_ca_file", i), owner+": tls.client_ca_file", t.Files))
			}
		}
	}
	for _, c := range s.Sentinel.Certificates {
		source := certFileSource(c.Key+": holdfast's client", c.Files, c.Expires, c.Fault)
		source.Key = c.Key
		if all = append(all, source); c.Files != nil {
			all = append(all, s.serverCASource(c.Key, c.Files))
		}
	}
	if m := s.Handover; m != nil {
		source := certFileSource("handover: the", m.Files, m.Expires(), m.Fault)
		source.Key = "handover"
		all = append(all, source, s.clientCASource("handover.ca_file", "handover.ca_file", m.Files))
	}
	for _, server := range s.Sentinel.Servers {
		all = append(all, serverSource(server))
	}
	return all
}

// certFileSource describes the cert_file of a section. Without files, only its expiry is known.
func certFileSource(owner string, files *config.TLSFiles, expires time.Time, fault string) CertificateSource {
	source := CertificateSource{owner: owner, Fault: fault, remedy: "replace the file (no reload is needed)"}
	if files != nil {
		source.certificates, source.remedy = describeChain(files.Chain), "replace it in "+files.CertFile+" (no reload is needed)"
	} else if !expires.IsZero() {
		source.certificates = []certificate{{kind: "TLS certificate", expires: expires}}
	}
	return source
}

func serverSource(server sentinel.ServerCertificates) CertificateSource {
	source := CertificateSource{master: server.Master, certificates: describeChain(server.Chain)}
	if server.Master == "" {
		source.Sentinel, source.owner = server.Address, "Sentinel "+server.Address+": its"
		source.remedy = "replace it in that Sentinel's tls-cert-file, and restart the Sentinel"
	} else {
		source.Node, source.owner = server.Address, "node "+server.Address+" of "+server.Master+": its"
		source.remedy = "replace it in that node's tls-cert-file, and load the file with CONFIG SET tls-cert-file"
	}
	return source
}

// serverCASource describes the authorities of sentinel.tls or redis.tls. The servers' chains show
// which of them are in use.
func (s Snapshot) serverCASource(section string, files *config.TLSFiles) CertificateSource {
	used := []*x509.Certificate{files.Issuer}
	for _, server := range s.Sentinel.Servers {
		if server.Key == section {
			used = append(used, server.Authority)
		}
	}
	source := CertificateSource{Key: section + ".ca_file", owner: section + ".ca_file: the", certificates: describeAuthorities(used, files),
		remedy: "put its successor into " + files.CAFile + " (no reload is needed) and into the servers' tls-ca-cert-file, and reissue the certificates that it signed"}
	if files.CAFile == "" {
		source.owner, source.remedy = section+": the system's", "update the system's CA certificates and reload holdfast, or give the servers certificates from another CA"
	}
	return source
}

// clientCASource describes the authorities for a listener's clients or for other holdfasts. Any of
// them may be in use, except those that have expired or have a successor of the same name.
func (s Snapshot) clientCASource(key, owner string, files *config.TLSFiles) CertificateSource {
	used := []*x509.Certificate{files.Issuer}
	for _, ca := range files.Authorities {
		replaced := slices.ContainsFunc(files.Authorities, func(other *x509.Certificate) bool {
			return bytes.Equal(other.RawSubject, ca.RawSubject) && other.NotAfter.After(ca.NotAfter)
		})
		if !replaced && ca.NotAfter.After(s.Now) {
			used = append(used, ca)
		}
	}
	return CertificateSource{Key: key, owner: owner + ": the", certificates: describeAuthorities(used, files),
		remedy: "put its successor into " + files.CAFile + " (no reload is needed) and reissue the certificates that it signed, or remove it if nothing uses it"}
}

// describeAuthorities describes used, which may contain nil and duplicates. If no authority is
// known to be in use, it describes the last one to expire, after which the file accepts nothing.
func describeAuthorities(used []*x509.Certificate, files *config.TLSFiles) (all []certificate) {
	used = slices.DeleteFunc(used, func(ca *x509.Certificate) bool { return ca == nil })
	if len(used) == 0 && len(files.Authorities) > 0 {
		used = append(used, slices.MaxFunc(files.Authorities, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }))
	}
	for i, ca := range used {
		if !slices.ContainsFunc(used[:i], ca.Equal) {
			all = append(all, describeCertificate("CA certificate", ca))
		}
	}
	return all
}

func describeChain(chain []*x509.Certificate) (all []certificate) {
	for i, cert := range chain {
		kind := "intermediate certificate"
		if i == 0 {
			kind = "TLS certificate"
		} else if bytes.Equal(cert.RawIssuer, cert.RawSubject) {
			kind = "root certificate"
		}
		all = append(all, describeCertificate(kind, cert))
	}
	return all
}

func describeCertificate(kind string, cert *x509.Certificate) certificate {
	// The subject may be empty if there are alternative names (RFC 5280, section 4.1.2.6).
	name := cmp.Or(cert.Subject.String(), strings.Join(cert.DNSNames, ", "), "serial number "+cert.SerialNumber.Text(16))
	return certificate{kind, fmt.Sprintf(" (%.200s)", name), cert.NotAfter}
}

// checkCertificates reports certificates that have expired, expire soon or cannot be loaded. It
// must run after the checks of masters and Sentinels, whose advice it corrects.
func (s Snapshot) checkCertificates(l *troubleList) {
	for _, source := range s.CertificateSources() {
		var expired, expiring []string
		for _, cert := range source.certificates {
			expiry := cert.expires.UTC().Format("2006-01-02 15:04 MST")
			switch left := cert.expires.Sub(s.Now); {
			case left <= 0:
				expired = append(expired, cert.kind+" expired at "+expiry+cert.subject)
			case left < expiryWarnPeriod:
				expiring = append(expiring, cert.kind+" expires at "+expiry+cert.subject)
			}
		}
		if len(expired) > 0 {
			l.add("certificate-expired", source.master, source.about(), "%s %s; %s", source.owner, strings.Join(expired, ", and the "), source.remedy)
		}
		if len(expiring) > 0 {
			l.add("certificate-expires", source.master, source.about(), "%s %s; %s", source.owner, strings.Join(expiring, ", and the "), source.remedy)
		}
		if source.Fault != "" {
			l.add("certificate-unusable", "", source.about(), "%s TLS certificate changed on disk but cannot be loaded, so the previous one stays in use: %s", source.owner, source.Fault)
		}
	}
	s.blameCertificates(l)
}
