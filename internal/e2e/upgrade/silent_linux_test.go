package upgrade_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// 6eed6d8 cannot take over a connection before its PROXY header, so it must get it afterwards.
func TestDowngradeBeforeProxyHeader(t *testing.T) {
	suite.FullOnly(t, "builds an earlier release")
	release := buildRelease(t, "6eed6d8")
	d := &deployment{t: t, cluster: redistest.New(t, redistest.Options{Sentinels: 1}), symlink: filepath.Join(t.TempDir(), "holdfast")}
	must(t, rig.FreeAddrs(nil, &d.sharedAddr))
	must(t, os.Symlink(rig.Binary(t), d.symlink))
	d.holdfast = rig.New(t, rig.Options{Binary: d.symlink, Config: fmt.Sprintf(`
sentinel: {addresses: [%q]}
listeners: [{address: %q, master: %s, proxy_protocol: [127.0.0.1]}]
`, d.cluster.SentinelAddrs()[0], d.sharedAddr, d.cluster.MasterName())})
	must(t, d.holdfast.AwaitReady(t.Context()))
	hasClient := func(s health.Status) error {
		if s.Proxy.Clients != 1 {
			return errors.New("the process does not have the client")
		}
		return nil
	}
	conn, err := net.DialTimeout("tcp", d.sharedAddr, rig.Timeout)
	must(t, err)
	defer conn.Close()
	d.awaitStatus(hasClient)

	d.reload(release)
	_, err = fmt.Fprint(conn, "PROXY TCP4 192.0.2.7 192.0.2.1 40000 6379\r\n")
	must(t, err)
	c := client{Conn: respclient.New(conn, rig.Timeout), t: t, name: "silent"}
	c.call("PING", "+PONG")
	d.checkRunning(d.awaitStatus(hasClient), release)
	c.call("PING", "+PONG")
	d.stop()
}
