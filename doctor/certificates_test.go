package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// testPKI has these files, whose subjects are their names unless noted:
//
//	root, other      roots that last
//	root-soon        root with the same subject and key, expires tomorrow
//	root-ended       the same, expired
//	other-soon, other-ended  the same for other
//	middle-soon      an intermediate of root, expires tomorrow
//	good, soon, ended        certificates from root
//	chained          a certificate that lasts, followed by middle-soon
//	foreign          a certificate from other
type testPKI struct {
	*testing.T
	*pki.Authority
}

func newTestPKI(t *testing.T) testPKI {
	p, dir := testPKI{T: t}, t.TempDir()
	lasting, soon, ended := time.Now().AddDate(1, 0, 0), time.Now().Add(24*time.Hour), time.Now().Add(-time.Minute)
	must := func(a *pki.Authority, err error) *pki.Authority {
		p.check(err)
		return a
	}
	root, other := must(pki.NewUntil(dir, "root", lasting)), must(pki.NewUntil(dir, "other", lasting))
	for name, a := range map[string]*pki.Authority{"root": root, "other": other} {
		must(a.Renew(name+"-soon", soon))
		must(a.Renew(name+"-ended", ended))
	}
	middle := must(root.Intermediate("middle-soon", soon))
	p.check(root.IssueUntil("good", lasting), root.IssueUntil("soon", soon), root.IssueUntil("ended", ended), other.IssueUntil("foreign", lasting),
		middle.IssueUntil("chained", lasting), root.Bundle("chained", "chained", "middle-soon"))
	p.Authority = root
	return p
}

func (p testPKI) check(errs ...error) {
	p.Helper()
	for _, err := range errs {
		if err != nil {
			p.Fatal(err)
		}
	}
}

// files returns the keys of a section for a certificate, and for a bundle of authorities in caKey.
func (p testPKI) files(certificate, caKey, authorities string) string {
	p.check(p.Bundle("bundle", strings.Fields(authorities)...))
	return fmt.Sprintf("cert_file: %q, key_file: %q, %s: %q", p.File(certificate+".pem"), p.File(certificate+".key"), caKey, p.File("bundle.pem"))
}

func (p testPKI) parse(format string, args ...any) *config.Config {
	p.Helper()
	cfg, err := config.Parse(fmt.Appendf(nil, format, args...), nil)
	p.check(err)
	return cfg
}

var expiryTime = regexp.MustCompile(` expire[sd] at \S+ \S+ UTC`)

// wantCertificateTroubles checks that the certificate troubles are exactly wants, in any order. Each
// is an ID without "certificate-", a space and a substring of the text without its "expires at".
func wantCertificateTroubles(t *testing.T, troubles []Trouble, wants ...string) {
	t.Helper()
	troubles = slices.DeleteFunc(slices.Clone(troubles), func(t Trouble) bool { return !strings.HasPrefix(string(t.ID), "certificate-") })
	if len(troubles) != len(wants) || slices.ContainsFunc(wants, func(want string) bool {
		id, text, _ := strings.Cut(want, " ")
		return !slices.ContainsFunc(troubles, func(t Trouble) bool {
			return t.ID == ID("certificate-"+id) && strings.Contains(expiryTime.ReplaceAllString(t.Text, ""), text)
		})
	}) {
		t.Errorf("want %q, got:\n%s", wants, Format(troubles))
	}
}

func TestExpiryInListenerAndHandoverFiles(t *testing.T) {
	p := newTestPKI(t)
	for _, c := range []struct{ certificate, authorities, want string }{
		{"good", "root", ""},
		{"soon", "root", `expires the TLS certificate (CN=soon)`},
		{"ended", "root", "expired replace it in " + p.File("ended.pem")},
		{"chained", "root", `expires the intermediate certificate (CN=middle-soon)`},
		{"good", "root-soon", `expires ca_file: the CA certificate (CN=root)`},
		{"good", "root other-soon", `expires the CA certificate (CN=other)`},
		{"good", "root-soon root", ""},
		{"good", "root root-ended", ""},
		{"good", "root other-soon other", ""},
		{"good", "root other-ended", ""},
		{"good", "other-ended", `expired the CA certificate (CN=other)`},
		{"good", "root-ended other", `expired the CA certificate (CN=root)`},
	} {
		t.Run(c.certificate+" with "+c.authorities, func(t *testing.T) {
			wants := slices.DeleteFunc([]string{c.want}, func(s string) bool { return s == "" })
			cfg := p.parse("sentinel: {addresses: [127.0.0.1:1]}\nlisteners: [{address: 127.0.0.1:0, master: m, tls: {%s}}]", p.files(c.certificate, "client_ca_file", c.authorities))
			wantCertificateTroubles(t, Snapshot{Now: time.Now(), Proxy: idleProxyStats(cfg, sentinel.Stats{})}.Troubles(), wants...)
			keys, err := cfg.Listeners[0].TLS.Keys()
			p.check(err)
			wantCertificateTroubles(t, Snapshot{Now: time.Now(), Handover: keys.Current()}.Troubles(), wants...)
		})
	}
}

func TestExamineReportsHandoverCertificate(t *testing.T) {
	p := newTestPKI(t)
	cfg := p.parse(`
sentinel: {addresses: [127.0.0.1:1]}
listeners: [{address: 127.0.0.1:0, master: m}]
vip: [{name: v, interface: lo, router_id: 1, addresses: [192.0.2.1]}]
handover: {address: 127.0.0.1:2, peers: [127.0.0.1:3], %s}`, p.files("soon", "ca_file", "root"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // no server is needed
	wantCertificateTroubles(t, Examine(ctx, cfg, true), "expires handover: the TLS certificate (CN=soon)")
}

func TestExpiryInPresentedChains(t *testing.T) {
	p := newTestPKI(t)
	for _, c := range []struct{ presented, authorities, want string }{
		{"good", "root", ""},
		{"soon root", "root", `expires node 127.0.0.1:1 of m: its TLS certificate (CN=soon)`},
		{"ended root", "root", `expired its TLS certificate (CN=ended)`},
		{"chained middle-soon", "root", `expires its intermediate certificate (CN=middle-soon)`},
		{"good middle-soon root-ended", "root", ""},
		{"good root", "root-soon other", `expires redis.tls.ca_file: the CA certificate (CN=root)`},
		{"good root", "root-ended other", `expired redis.tls.ca_file: the CA certificate (CN=root)`},
		{"good", "root-soon root root-ended", ""},
		{"good", "root other-soon other-ended", ""},
		{"", "root other-ended", ""},
		{"", "root-soon other-ended", `expires the CA certificate (CN=root)`},
	} {
		t.Run(c.presented+" with "+c.authorities, func(t *testing.T) {
			p.check(p.Bundle("bundle", strings.Fields(c.authorities)...))
			m := p.parse("sentinel: {addresses: [127.0.0.1:1]}\nlisteners: [{address: 127.0.0.1:0, master: m}]\nredis: {tls: {enabled: true, ca_file: %q}}", p.File("bundle.pem")).Redis.TLS.Keys().Current()
			stats := sentinel.Stats{Certificates: []sentinel.Certificate{{Key: "redis.tls", Files: m.Files}}}
			if parts := strings.Fields(c.presented); len(parts) > 0 {
				p.check(p.Bundle("presented", parts...))
				pair, err := tls.LoadX509KeyPair(p.File("presented.pem"), p.File(parts[0]+".key"))
				p.check(err)
				chain, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
				p.check(err)
				server := sentinel.ServerCertificates{Key: "redis.tls", Address: "127.0.0.1:1", Master: "m"}
				server.Chain, server.Authority = m.Path(chain)
				stats.Servers = append(stats.Servers, server)
			}
			wantCertificateTroubles(t, Snapshot{Now: time.Now(), Sentinel: stats}.Troubles(), slices.DeleteFunc([]string{c.want}, func(s string) bool { return s == "" })...)
		})
	}
}

func TestExpiredCertificateReplacesOtherAdvice(t *testing.T) {
	const master, replica, first, second = "192.0.2.1:1", "192.0.2.2:1", "192.0.2.1:2", "192.0.2.2:2"
	now := time.Now()
	s := Snapshot{Now: now, Sentinel: sentinel.Stats{Masters: []sentinel.MasterStats{{View: sentinel.View{Name: "m", Master: master}}}}}
	for _, addr := range []string{first, second} {
		s.Sentinel.Sentinels = append(s.Sentinel.Sentinels, sentinel.SentinelStats{Address: addr, Connected: true, Masters: []sentinel.Report{{Name: "m", Known: true}}})
	}
	for _, c := range []struct {
		id             ID
		about, expired string
		explains       bool
	}{
		{"replica-down", replica, replica, true},
		{"replica-down", replica, master, false},
		{"replica-unlinked", replica, master, true},
		{"sentinel-blind", first, master, true},
		{"sentinel-blind", first, second, false},
		{"sentinels-apart", "", second, true},
		{"sentinels-apart", "", replica, false},
	} {
		s.Sentinel.Servers = []sentinel.ServerCertificates{{Address: c.expired, Chain: []*x509.Certificate{{NotAfter: now}}}}
		l := &troubleList{}
		l.add(c.id, "m", c.about, "check the firewall")
		s.blameCertificates(l)
		if text := l.troubles[0].Text; strings.Contains(text, c.expired+" has expired") != c.explains || strings.Contains(text, "firewall") == c.explains {
			t.Errorf("%+v: %s", c, text)
		}
	}
}

// A replica's certificate expires, is renewed, and the replica is stopped.
func TestCertificatesOfRunningServers(t *testing.T) {
	p := newTestPKI(t)
	lasting := time.Now().AddDate(1, 0, 0)
	p.check(p.Bundle("ca", "root"), p.IssueUntil("server", lasting))
	saved := redistest.TLS
	redistest.TLS = p.Authority
	t.Cleanup(func() { redistest.TLS = saved })
	d := deploy(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: time.Minute})
	d.cfg = p.parse("sentinel: {addresses: [%q], timeout: 10s, tls: {enabled: true, ca_file: %q}}\nredis: {tls: {enabled: true, ca_file: %[2]q}}\n"+
		"listeners: [{address: 127.0.0.1:0, master: mymaster}]\nlimits: {max_clients: 10}\nhealth: {address: ''}", d.SentinelAddrs()[0], p.File("ca.pem"))
	inst := d.startHoldfast()
	inst.poller.UseDialerOf(inst.group)
	replica := d.Nodes[1]
	poll := func() []Trouble {
		inst.poller.Poll(t.Context())
		return inst.troubles(0)
	}
	install := func(expires time.Time) { // under the same file name, as the remedy says
		p.check(p.IssueUntil("server", expires))
		d.do(d.Nodes[1:], "CONFIG", "SET", "tls-cert-file", p.File("server.pem"))
	}
	wantCertificateTroubles(t, poll())

	install(time.Now().Add(time.Hour))
	expires := "expires node " + replica.Addr + ` of mymaster: its TLS certificate (CN=server)`
	wantCertificateTroubles(t, poll(), expires)
	wantCertificateTroubles(t, Examine(t.Context(), d.cfg, false), expires)

	install(time.Now().Add(-time.Minute))
	for _, troubles := range [][]Trouble{poll(), Examine(t.Context(), d.cfg, false)} {
		wantCertificateTroubles(t, troubles, "expired node "+replica.Addr)
		if text := Format(troubles); strings.Contains(text, "firewall") || !strings.Contains(text, "has expired; renew it  [node-unreachable]") {
			t.Errorf("after the expiry:\n%s", text)
		}
	}

	install(lasting)
	wantCertificateTroubles(t, poll())

	install(time.Now().Add(time.Hour))
	wantCertificateTroubles(t, poll(), expires)
	replica.Kill()
	wantCertificateTroubles(t, poll())
	if log := d.Nodes[0].Log(); strings.Contains(log, "Error accepting") {
		t.Errorf("reading the master's certificate causes errors in its log:\n%s", log)
	}
}
