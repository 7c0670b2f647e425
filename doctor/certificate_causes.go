package doctor

import (
	"crypto/x509"
	"fmt"
	"slices"

	"holdfast/legible"
	"holdfast/node"
	"holdfast/sentinel"
)

// blameCertificates rewrites the troubles about failed connections for which a certificate is the
// cause. Their usual advice, to check the firewall or to start the server, would mislead.
func (s Snapshot) blameCertificates(l *troubleList) {
	for i, t := range l.troubles {
		if symptom, cause := s.certificateCause(t); cause != "" {
			l.troubles[i].Text, l.troubles[i].Command = legible.Line(symptom+": "+cause), ""
		}
	}
}

// certificateCause returns what t reports, and the problem with a certificate that explains it.
// cause is "" if there is none.
func (s Snapshot) certificateCause(t Trouble) (symptom, cause string) {
	var m sentinel.MasterStats
	if i := slices.IndexFunc(s.Sentinel.Masters, func(m sentinel.MasterStats) bool { return m.View.Name == t.Master }); i >= 0 {
		m = s.Sentinel.Masters[i]
	}
	master := m.View.Master
	var sentinels, downReplicas []string
	for _, r := range s.masterReports(t.Master) {
		sentinels = append(sentinels, r.sentinelAddr)
	}
	for _, r := range m.Replicas {
		if r.Priority != 0 && (flagsOf(r).Down || s.isUnreachable(r)) {
			downReplicas = append(downReplicas, r.Address)
		}
	}
	switch t.ID {
	case "node-unreachable":
		return fmt.Sprintf("holdfast cannot connect to replica %s of %s, so clients would not be served after a failover to it", t.About, t.Master),
			certificateError(s.findNode(t.About).Fault)
	case "sentinel-unheard":
		if i := slices.IndexFunc(s.Sentinel.Sentinels, func(sn sentinel.SentinelStats) bool { return sn.Address == t.About }); i >= 0 {
			return "holdfast cannot connect to Sentinel " + t.About, certificateError(s.Sentinel.Sentinels[i].Error)
		}
	case "replica-down":
		return fmt.Sprintf("replica %s of %s does not answer the Sentinels, so they cannot promote it", t.About, t.Master), s.expiredAt(t.About)
	case "replica-unlinked":
		return fmt.Sprintf("replica %s of %s is not linked to the master", t.About, t.Master), s.expiredAt(master, t.About)
	case "sentinel-blind":
		return fmt.Sprintf("Sentinel %s considers master %s down", t.About, t.Master), s.expiredAt(master, t.About)
	case "sentinels-apart":
		return fmt.Sprintf("master %s: some Sentinels cannot reach each other, so a failover may fail", t.Master), s.expiredAt(sentinels...)
	case "master-stuck":
		return fmt.Sprintf("master %s has been unavailable for longer than a failover takes", t.Master), s.expiredAt(master)
	case "promotion-impossible":
		return fmt.Sprintf("master %s: no replica could take over from %s now", t.Master, master), s.expiredAt(downReplicas...)
	case "failover-abandoned":
		switch m.Abandoned.Why {
		case "no-good-slave":
			return describeAbandoned(m) + "no replica was eligible", s.expiredAt(downReplicas...)
		case "not-elected":
			for _, sn := range s.Sentinel.Sentinels { // holdfast cannot query one with an expired certificate either
				sentinels = append(sentinels, sn.Address)
			}
			return describeAbandoned(m) + "no Sentinel got enough votes", s.expiredAt(sentinels...)
		}
	}
	return "", ""
}

// certificateError returns the text of a connection error if it is about a certificate, or "".
func certificateError(text string) string {
	if node.IsCertificateError(text) {
		return text
	}
	return ""
}

// expiredAt describes the first of the servers that has an expired certificate or authority, or
// returns "". Servers verify each other's certificates when they connect.
func (s Snapshot) expiredAt(addrs ...string) string {
	expired := func(cert *x509.Certificate) bool { return cert != nil && !cert.NotAfter.After(s.Now) }
	for _, server := range s.Sentinel.Servers {
		switch {
		case !slices.Contains(addrs, server.Address):
		case slices.ContainsFunc(server.Chain, expired):
			return "a TLS certificate of " + server.Address + " has expired; renew it"
		case expired(server.Authority):
			return "the CA certificate for " + server.Address + " has expired; renew it"
		}
	}
	return ""
}
