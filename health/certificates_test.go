package health

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
)

func TestCertificateFilesAreInMetricsAndStatus(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	rootExpires, middleExpires := time.Now().Add(48*time.Hour).Truncate(time.Second), time.Now().Add(time.Hour).Truncate(time.Second)
	root, err := pki.NewUntil(t.TempDir(), "root", rootExpires)
	must(err)
	middle, err := root.Intermediate("middle", middleExpires)
	must(err)
	must(middle.IssueUntil("own", farFuture))
	must(root.Bundle("own", "own", "middle"))
	keys, err := config.ServerTLS{CertFile: root.File("own.pem"), KeyFile: root.File("own.key"), ClientCAFile: root.File("root.pem")}.Keys()
	must(err)

	f := healthyFixture()
	f.proxy.Listeners[0].TLS.Expires, f.proxy.Listeners[0].TLS.Files = keys.Current().Expires(), keys.Current().Files
	s := f.server()
	s.sources.Handover = keys
	_, metrics := doRequest(t, s, http.MethodGet, "/metrics")
	for labels, expires := range map[string]time.Time{
		`listener="0.0.0.0:6379",master="mymaster",mode="dedicated"`: middleExpires,
		`key="listeners[0].tls.client_ca_file"`:                      rootExpires,
		`key="handover"`:                                             middleExpires,
		`key="handover.ca_file"`:                                     rootExpires,
	} {
		if want := fmt.Sprintf("holdfast_tls_certificate_expiry_timestamp_seconds{%s} %v\n", labels, float64(expires.Unix())); !strings.Contains(metrics, want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
	if _, status := doRequest(t, s, http.MethodGet, "/status"); !strings.Contains(status, "handover: the intermediate certificate expires") {
		t.Errorf("/status lacks the trouble:\n%s", status)
	}
}
