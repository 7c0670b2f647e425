package sentinel

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/replicalimit"
	"holdfast/node"
)

// ServerCertificates describes the TLS certificates of one node or Sentinel.
type ServerCertificates struct {
	Key       string // configuration section: sentinel.tls or redis.tls
	Address   string
	Master    string              // the master that a node belongs to; "" for a Sentinel
	Chain     []*x509.Certificate // the presented certificates that verification needs, the leaf first
	Authority *x509.Certificate   // the trusted authority that Chain leads to, or nil

	seenAt time.Time
}

const (
	maxInspections = 16 // at the same time

	// certificateRetention is how long the certificates of a server that does not reply stay in Stats,
	// so that a timeout does not look like a renewal.
	certificateRetention = time.Minute
)

// InspectCertificates reads the certificates of all known nodes and Sentinels that use TLS, for
// Stats. It opens new connections, because an existing one outlives both the expiry and the renewal
// of its certificate. It includes replicas that are down for the Sentinels, since an expired
// certificate may be the cause.
func (g *Group) InspectCertificates(ctx context.Context) {
	stats := g.Stats()
	var (
		running sync.WaitGroup
		slots   = make(chan struct{}, maxInspections)
		started = make(map[string]bool)
		mu      sync.Mutex // guards found
		found   []ServerCertificates
	)
	inspect := func(servers node.Servers, master, addr string, login config.Login) {
		if !servers.TLS.Enabled || addr == "" || started[addr] {
			return
		}
		started[addr] = true
		slots <- struct{}{}
		running.Go(func() {
			chain, err := servers.PeerCertificates(ctx, addr, login, time.Duration(g.conf.Timeout))
			<-slots
			c := ServerCertificates{Key: servers.Key, Address: addr, Master: master, seenAt: time.Now()}
			if c.Chain, c.Authority = servers.TLS.Keys().Current().Path(chain); err != nil {
				i := slices.IndexFunc(stats.Servers, func(c ServerCertificates) bool { return c.Address == addr })
				if i < 0 || errors.Is(err, syscall.ECONNREFUSED) || time.Since(stats.Servers[i].seenAt) > certificateRetention {
					return
				}
				c = stats.Servers[i]
			}
			mu.Lock()
			defer mu.Unlock()
			found = append(found, c)
		})
	}
	for _, s := range stats.Sentinels {
		inspect(g.sentinels, "", s.Address, g.conf.Login)
	}
	for _, m := range stats.Masters {
		name := m.View.Name
		login := g.trackers[name].prober.login
		inspect(g.nodes, name, m.View.Master, login)
		for _, r := range replicalimit.First(m.Replicas) {
			inspect(g.nodes, name, r.Address, login)
		}
	}
	running.Wait()
	slices.SortFunc(found, func(a, b ServerCertificates) int { return cmp.Compare(a.Address, b.Address) })
	g.serverCertificates.Store(&found)
}

// sentinelTLSError returns a suffix for the reason why no master is known, if no Sentinel is
// connected and a certificate is the cause. Otherwise it returns "".
func (g *Group) sentinelTLSError() (suffix string) {
	for _, w := range *g.watchers.Load() {
		switch poll := w.pollState.Load(); {
		case poll.connected:
			return ""
		case suffix == "" && node.IsCertificateError(poll.err):
			suffix = "; Sentinel " + w.addr + ": " + poll.err
		}
	}
	return suffix
}
