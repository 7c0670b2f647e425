package proxy

import (
	"bytes"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/loglimit"
	"holdfast/node"
	"holdfast/proxy/internal/connect"
	"holdfast/sentinel"
)

// TestAttachTroubleLogIsRateLimited checks that a flapping attach error and its recovery are each
// logged once, and that trouble with a previous master is not reported.
func TestAttachTroubleLogIsRateLimited(t *testing.T) {
	var out bytes.Buffer
	log := zerolog.New(&out)
	m, v := &master{name: masterName}, &sentinel.View{Master: "a"}
	m.clearTrouble(log, "a", true)
	for range 3 {
		m.setTrouble(log, v, "WRONGPASS", false)
		m.setTrouble(log, v, "WRONGPASS", false)
		if reason, _ := m.trouble.current(v); reason != "a: WRONGPASS" {
			t.Errorf("current trouble = %q, want a: WRONGPASS", reason)
		}
		if reason, _ := m.trouble.current(&sentinel.View{Master: "b"}); reason != "" {
			t.Errorf("current trouble = %q for another master, want none", reason)
		}
		m.clearTrouble(log, "a", true)
		if reason, _ := m.trouble.current(v); reason != "" {
			t.Errorf("current trouble = %q after clearTrouble, want none", reason)
		}
	}
	if strings.Count(out.String(), "cannot connect to the master") != 1 || strings.Count(out.String(), "connections to the master succeed again") != 1 {
		t.Error(out.String())
	}
	m.trouble.logLimit = loglimit.Limit{} // as if the rate limit interval had passed
	m.setTrouble(log, v, "WRONGPASS", false)
	m.setTrouble(log, &sentinel.View{Master: "b"}, "WRONGPASS", false)
	if n := strings.Count(out.String(), "cannot connect to the master"); n != 3 {
		t.Errorf("logged %d times, want 3: initially, after the interval and for another master", n)
	}
}

// TestAttachTroubleAffectingAllClients checks that trouble counts as affecting all clients only
// after it has lasted for some time, and never if only exclusive upstreams cannot be opened.
func TestAttachTroubleAffectingAllClients(t *testing.T) {
	m, v := &master{name: masterName}, &sentinel.View{Master: "a"}
	allAffected := func() bool { _, allAffected := m.trouble.current(v); return allAffected }
	m.setTrouble(zerolog.Nop(), v, "it is full", false)
	if allAffected() {
		t.Error("allAffected = true for trouble that affects only some clients")
	}
	m.setTrouble(zerolog.Nop(), v, "it is full", true)
	if allAffected() {
		t.Error("allAffected = true for trouble that has just begun")
	}
	m.trouble.allAffectedSince = time.Now().Add(-time.Minute)
	m.clearTrouble(zerolog.Nop(), "a", false)
	m.setTrouble(zerolog.Nop(), v, "it is full", true)
	if !allAffected() {
		t.Error("allAffected = false after only an exclusive upstream was attached")
	}
	if m.clearTrouble(zerolog.Nop(), "a", true); allAffected() {
		t.Error("allAffected = true after clearTrouble")
	}
}

// TestClientTriggeredLogsAreRateLimited also checks that the log has the number of suppressed
// messages and no client data.
func TestClientTriggeredLogsAreRateLimited(t *testing.T) {
	var out bytes.Buffer
	log := zerolog.New(&out)
	l := &loop{now: readClock()}
	for range 10 {
		l.rateLimited("stray reply", log.Error()).Str("reply", describeReply([]byte("$6\r\nsecret\r\n"))).Msg("stray")
		l.rateLimited("replay failed", log.Warn()).Msg("lost")
	}
	l.now = l.now.Add(loglimit.SameTextInterval)
	l.rateLimited("stray reply", log.Error()).Msg("stray")
	if got := out.String(); strings.Count(got, "stray") != 2 || strings.Count(got, "lost") != 1 || !strings.Contains(got, `"not_logged":9`) || strings.Contains(got, "secret") {
		t.Error(got)
	}
}

// TestTLSDialErrorsAreDescriptiveAndStable checks that a TLS error names its cause, with the same
// text on every attempt.
func TestTLSDialErrorsAreDescriptiveAndStable(t *testing.T) {
	if tlsEverywhere {
		t.Skip("needs a node without TLS")
	}
	expiredCA, err := pki.New(t.TempDir(), "ca")
	if err == nil {
		err = expiredCA.IssueUntil("server", time.Now().Add(-time.Minute))
	}
	if err != nil {
		t.Fatal(err)
	}
	expired, err := tls.LoadX509KeyPair(expiredCA.File("server.pem"), expiredCA.File("server.key"))
	if err != nil {
		t.Fatal(err)
	}
	plain := redistest.NewScriptedNode(t)
	plain.Handle("HELLO", redistest.Disconnect)
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{expired}})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			c.(*tls.Conn).Handshake()
			c.Close()
		}
	}()
	for _, c := range []struct {
		addr      string
		tlsConfig config.ClientTLS
		verified  bool
		want      string
	}{
		{plain.Addr(), config.ClientTLS{}, false, "does the server require TLS? see redis.tls"},
		{plain.Addr(), config.ClientTLS{}, true, "before any reply."}, // the tracker has already reached this node
		{ln.Addr().String(), upstreamTLSForCA(t, expiredCA), false, "is valid from"},
	} {
		spec := connect.Spec{Timeout: testTimeout, Server: new(connect.Server), View: &sentinel.View{Master: c.addr, Proven: c.verified},
			Nodes: node.Servers{TLS: c.tlsConfig, Key: "redis.tls", Dial: new(net.Dialer).DialContext}}
		attempt := func() string {
			_, err := connect.Open(t.Context(), spec)
			if err == nil {
				t.Fatal("connect succeeded, want an error")
			}
			return node.StripAddrs(err).Error() + "."
		}
		first := attempt()
		if _, port, _ := net.SplitHostPort(c.addr); !strings.Contains(first, c.want) || strings.Contains(first, port) || strings.Contains(first, "current time") {
			t.Errorf("error = %q, want %q without a port or the current time", first, c.want)
		}
		if second := attempt(); second != first {
			t.Errorf("error changed from %q to %q", first, second)
		}
	}
}
