package config

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"time"
)

// TLSFiles is an immutable list of the certificates in the files of a tls section.
type TLSFiles struct {
	CertFile string              // "" if not configured
	Chain    []*x509.Certificate // from CertFile, the leaf first

	CAFile      string              // "" if not configured
	Authorities []*x509.Certificate // from CAFile
	Issuer      *x509.Certificate   // the one of Authorities that Chain leads to, or nil
}

// readAuthorities reads a CA file. Like x509.CertPool.AppendCertsFromPEM, it skips everything that
// is not a certificate.
func readAuthorities(file string) (authorities []*x509.Certificate, err error) {
	data, err := readConfiguredFile(file, maxFileSize)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			continue
		}
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			authorities = append(authorities, cert)
		}
	}
	if len(authorities) == 0 {
		return nil, fmt.Errorf("%s contains no PEM certificate", file)
	}
	return authorities, nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// parseChain returns the certificates of pair. crypto/tls parses only the leaf and sends the others
// as they are, so one that cannot be parsed is not an error.
func parseChain(pair *tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}
	return chain
}

func compareExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// firstExpiry returns when a chain stops being valid: each of its certificates must be (RFC 5280,
// section 6.1.3).
func firstExpiry(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, compareExpiry).NotAfter
}

// maxChainLength limits the work for a chain, because a server can present any number of
// certificates.
const maxChainLength = 10

// Path returns the certificates on which the validity of a presented chain depends: those of the
// chain that are needed, the leaf first, and the trusted authority. If there are several paths, as
// while an authority is being replaced, it chooses the one that stays valid longest. authority is
// nil if there is none. Path also follows expired certificates, so it is not a verification.
func (m *KeyMaterial) Path(presented []*x509.Certificate) (needed []*x509.Certificate, authority *x509.Certificate) {
	if len(presented) == 0 {
		return nil, nil
	}
	leaf, others := presented[0], slices.Clone(presented[1:min(len(presented), maxChainLength)])
	paths, err := leaf.Verify(x509.VerifyOptions{Roots: m.Authorities, Intermediates: poolOf(others), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err == nil {
		path := slices.MaxFunc(paths, func(a, b []*x509.Certificate) int { return firstExpiry(a).Compare(firstExpiry(b)) })
		return path[:max(1, len(path)-1)], path[len(path)-1] // the leaf itself may be the authority
	}
	// Verify does not return a path that has expired.
	for cert := leaf; cert != nil && authority == nil; {
		needed = append(needed, cert)
		authority = latestIssuer(cert, m.Files.Authorities)
		others = slices.DeleteFunc(others, cert.Equal)
		cert = latestIssuer(cert, others)
	}
	return needed, authority
}

// latestIssuer returns the candidate that signed cert and expires last, or nil.
func latestIssuer(cert *x509.Certificate, candidates []*x509.Certificate) (issuer *x509.Certificate) {
	for _, c := range candidates {
		if (issuer == nil || c.NotAfter.After(issuer.NotAfter)) && bytes.Equal(cert.RawIssuer, c.RawSubject) && cert.CheckSignatureFrom(c) == nil {
			issuer = c
		}
	}
	return issuer
}
