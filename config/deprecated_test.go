package config_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
)

func newServerTLS(t *testing.T) (s config.ServerTLS, caFile string) {
	t.Helper()
	ca, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = ca.Issue("own")
	}
	if err != nil {
		t.Fatal(err)
	}
	return config.ServerTLS{CertFile: ca.File("own.pem"), KeyFile: ca.File("own.key")}, ca.File("ca.pem")
}

func TestDeprecatedServerTLSMethodsStillWork(t *testing.T) {
	s, caFile := newServerTLS(t)
	if pool, err := s.ClientCAs(); pool != nil || err != nil {
		t.Errorf("ClientCAs without client_ca_file = %v, %v; want nil, nil", pool, err)
	}
	s.ClientCAFile = caFile
	cert, err := s.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	pool, err := s.ClientCAs()
	if err != nil || pool == nil {
		t.Fatal(pool, err)
	}
	if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: pool}); err != nil {
		t.Error(err)
	}

	for file, changes := range map[string]bool{s.CertFile: true, s.KeyFile: true, s.ClientCAFile: false} {
		before := s.Version()
		if err := os.Chtimes(file, time.Time{}, time.Unix(1e9, 0)); err != nil {
			t.Fatal(err)
		}
		if after := s.Version(); (after != before) != changes {
			t.Errorf("after touching %s: version before = %q, after = %q", file, before, after)
		}
	}
}

func TestDeprecatedLogKeyWhyDuplicatesReason(t *testing.T) {
	s, _ := newServerTLS(t)
	keys, err := s.Keys()
	if err == nil {
		err = os.Remove(s.KeyFile)
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var log bytes.Buffer
	keys.Follow(ctx, zerolog.New(&log).Hook(zerolog.HookFunc(func(*zerolog.Event, zerolog.Level, string) { cancel() })))
	var event struct{ Reason, Why string }
	if err := json.NewDecoder(&log).Decode(&event); err != nil || event.Why == "" || event.Why != event.Reason {
		t.Errorf("log event = %+v, error %v; want the same non-empty text in why and reason", event, err)
	}
}
