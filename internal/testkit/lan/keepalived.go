//go:build linux

package lan

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// KeepalivedConfig configures one VRRP instance of keepalived.
type KeepalivedConfig struct {
	RouterID       int
	Priority       int
	AdvertInterval time.Duration
	Version        int
	Password       string // for auth_type PASS; empty: no authentication
	Source         netip.Addr
	Peers          []netip.Addr // unicast peers; empty: multicast
	Addresses      []netip.Addr
	NoPreempt      bool
	ExtraLines     []string // appended to the vrrp_instance block
}

// StartKeepalived runs keepalived on the host until the test ends.
func (h *Host) StartKeepalived(tb testing.TB, k KeepalivedConfig) *Process {
	tb.Helper()
	redistest.RequirePrograms(tb, "keepalived")
	dir := tb.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	must(tb, os.WriteFile(file("keepalived.conf"), []byte(k.render(h.Name)), 0o600))
	cmd := exec.Command("keepalived", "--dont-fork", "--log-console", "--log-detail", "--no-syslog", "--vrrp",
		"--use-file", file("keepalived.conf"), "--pid", file("parent"), "--vrrp_pid", file("vrrp"))
	p := h.Start(tb, cmd)
	p.AwaitOutput(tb, "Entering BACKUP STATE")
	return p
}

// ReloadKeepalived rewrites the configuration of the running keepalived p and sends it SIGHUP.
func (h *Host) ReloadKeepalived(tb testing.TB, p *Process, k KeepalivedConfig) {
	tb.Helper()
	file := p.argv[slices.Index(p.argv, "--use-file")+1]
	must(tb, os.WriteFile(file, []byte(k.render(h.Name)), 0o600))
	p.Signal(syscall.SIGHUP)
}

func (k KeepalivedConfig) render(host string) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("global_defs {\n router_id %s\n}\nvrrp_instance vip {", host)
	line(" state BACKUP\n interface %s\n virtual_router_id %d\n priority %d", Interface, k.RouterID, k.Priority)
	line(" version %d\n advert_int %g", k.Version, k.AdvertInterval.Seconds())
	if k.Password != "" {
		line(" authentication {\n  auth_type PASS\n  auth_pass %s\n }", k.Password)
	}
	if k.Source.IsValid() {
		line(" unicast_src_ip %v", k.Source)
	}
	if len(k.Peers) > 0 {
		line(" unicast_peer {")
		for _, p := range k.Peers {
			line("  %v", p)
		}
		line(" }")
	}
	if k.NoPreempt {
		line(" nopreempt")
	}
	for _, extra := range k.ExtraLines {
		line(" %s", extra)
	}
	line(" virtual_ipaddress {")
	for _, a := range k.Addresses {
		line("  %s/%d", a, a.BitLen())
	}
	line(" }\n}")
	return b.String()
}
