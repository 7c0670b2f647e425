package health

import (
	"context"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// noon is the reference time of the fixture.
var noon = time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)

// farFuture is the expiry of certificates that must not cause a trouble.
var farFuture = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// fixture holds the statistics that a Server reads from packages sentinel, proxy and vip.
// healthyFixture fills it with a healthy deployment that has had one failover.
type fixture struct {
	sentinel sentinel.Stats
	proxy    proxy.Stats
	routers  []vip.Stats
}

func healthyFixture() *fixture {
	const newMaster, oldMaster = "10.0.0.2:6379", "10.0.0.1:6379"
	began := noon.Add(-time.Minute)
	f := &fixture{}
	for _, host := range []string{"10.0.1.1", "10.0.1.2", "10.0.1.3"} {
		f.sentinel.Sentinels = append(f.sentinel.Sentinels, sentinel.SentinelStats{
			Address: host + ":26379", ID: "id of " + host, Configured: host != "10.0.1.3",
			Connected: true, Subscribed: true, Since: noon.Add(-time.Hour), LastHeard: noon.Add(-300 * time.Millisecond),
			Polls: 3600, ErrorCount: 1, Events: 12,
			Masters: []sentinel.Report{{Name: "mymaster", Known: true, Address: newMaster, Epoch: 7, Flags: "master", Quorum: 2}},
		})
	}
	f.sentinel.Masters = []sentinel.MasterStats{{
		View: sentinel.View{
			Name: "mymaster", Seq: 9, State: sentinel.Serving, Epoch: 7, Master: newMaster,
			RunID: "f00d", Proven: true, Reason: "master in the newest Sentinel configuration; reports role:master", Since: noon.Add(-58900 * time.Millisecond),
		},
		KnownSentinels: 3, SightedSentinels: 3, NeededSentinels: 2,
		Replicas:         []sentinel.Replica{{Address: oldMaster, Flags: "slave", LinkUp: true, Offset: 100, Lag: 2048, Priority: 100}},
		AttachedReplicas: 1, LastProof: noon, LastProbe: "role:master",
		Failovers: []sentinel.Failover{{
			Number: 3, From: oldMaster, To: newMaster, Epoch: 7, Why: "Sentinel 10.0.1.1:26379 is leading a failover (failover-state select_slave)", Began: began, Fenced: began,
			Selected: began.Add(78 * time.Millisecond), Promoted: began.Add(132 * time.Millisecond),
			Switched: began.Add(1090 * time.Millisecond), Served: began.Add(1100 * time.Millisecond),
		}},
		Request: sentinel.FailoverRequest{Cause: "the master " + oldMaster + " refuses connections", Sentinel: "10.0.1.1:26379", At: began}, Requests: 1,
		Views: 9, Moves: 1, Probes: map[string]uint64{"master": 3600, "silent": 0},
		Events: map[string]uint64{"+switch-master": 3}, Disbelieved: map[string]uint64{"older epoch": 1},
	}}
	f.sentinel.Certificates = []sentinel.Certificate{{Key: "redis.tls", Expires: farFuture}, {Key: "sentinel.tls"}}
	chain := []*x509.Certificate{{NotAfter: farFuture}}
	f.sentinel.Servers = []sentinel.ServerCertificates{{Address: newMaster, Master: "mymaster", Chain: chain}, {Address: f.sentinel.Sentinels[0].Address, Chain: chain}}
	f.proxy = proxy.Stats{
		Totals: proxy.Totals{Clients: 31, Upstreams: 31, Shared: 1, Connections: 4000, TurnedAway: 2, Bounds: []proxy.Bound{{Name: "clients", Key: "limits.max_clients", Used: 31, Limit: 10000}}},
		Listeners: []proxy.ListenerStats{{Address: "0.0.0.0:6379", Master: "mymaster", Mode: "dedicated", Clients: 31, Bound: true, TLS: &proxy.TLS{Failed: 3, Last: "remote error: tls: bad certificate", Expires: farFuture},
			Traffic: proxy.Traffic{Connections: 40, Commands: 1000, Reads: 700, Writes: 250, Blocking: 20, BytesIn: 50000, BytesOut: 90000}}},
		Masters: []proxy.MasterStats{{
			Name:     "mymaster",
			Reads:    []proxy.ReplicaReadStats{{Address: oldMaster, Answered: 7654321, TooOld: 12}},
			Commands: []proxy.CommandStats{{Name: "get", Calls: 12345000, Errors: 3, P50: 0.00035, P99: 0.000497}, {Name: "blpop", Calls: 678}},
			Carried:  []proxy.FailoverReport{{Number: 3, At: began.Add(time.Millisecond), From: oldMaster, To: newMaster, Unserved: 1.1, Took: 1.2, Held: 30, Resent: 4, Uncertain: 1}},
			Counters: proxy.Counters{
				Accepted: 12345678, Answered: 12345670, Refused: map[string]uint64{"uncertain": 1, "expired": 0}, Failed: map[string]uint64{"WRONGTYPE": 3}, Cut: 2, InFlight: 5,
				Pins:   map[string]uint64{"transaction": 2, "watch": 0},
				Pinned: map[string]int{"transaction": 1, "watch": 0},
				Resent: 4, BytesIn: 700, BytesOut: 3 << 30,
				Closed: map[string]uint64{"done": 3969, "client": 0}, UpstreamsOpened: 4030, UpstreamsLost: 30, AttachFailed: 3,
			},
		}},
	}
	for range 30 {
		f.proxy.Masters[0].Held.Add(1100 * time.Millisecond)
		f.proxy.Masters[0].Whole.Add(300 * time.Microsecond)
		f.proxy.Masters[0].Commands[0].Latency.Add(300 * time.Microsecond)
		f.proxy.Masters[0].Node.Add(180 * time.Microsecond)
	}
	f.master().Moving.Add(1100 * time.Millisecond)
	f.routers = []vip.Stats{{
		Name: "redis", Interface: "eth0", RouterID: 51, Version: 2, Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.100")},
		Source: "10.0.0.1", State: vip.Master, Since: noon.Add(-time.Hour), Why: "took the virtual addresses: no advert from another node for 3.609s",
		Priority: vip.Priority{Configured: 100, Effective: 150},
		Peer:     &vip.Peer{Address: netip.MustParseAddr("10.0.0.2"), Priority: 100, Heard: noon.Add(-time.Hour)},
		Lease:    vip.Lease{Held: true, Lifetime: 2, Refreshed: noon.Add(-400 * time.Millisecond), LatenessMax: 0.0125},
		Sent:     3600, Received: 3, Announced: 1440,
		Rejected:    map[string]uint64{"password": 0, "ttl": 0},
		Failures:    map[string]uint64{"take": 0},
		Transitions: map[vip.State]int{vip.Backup: 1, vip.Master: 1},
		Alarms:      map[string]int{"two_owners": 0},
	}}
	return f
}

func (f *fixture) server() *Server {
	s := New("127.0.0.1:0", Build{Version: "v1.2.3", Commit: "0123abc", Go: "go1.26"}, Sources{
		Alive:    func(context.Context) error { return nil },
		Sentinel: func() sentinel.Stats { return f.sentinel },
		Proxy:    func() proxy.Stats { return f.proxy },
		Routers:  func() []vip.Stats { return f.routers },
		Moves:    func() Moves { return Moves{Gone: 200, Come: 198, Ended: 2, Longest: 0.081} },
		Reload:   func() Reload { return Reload{TookOver: time.Unix(1700000000, 0), Clients: 12, Longest: 0.25} },
	}, zerolog.New(io.Discard))
	s.recentCounts.Observe(noon.Add(-time.Hour), "turned away", healthyFixture().proxy.TurnedAway, "") // no trouble any more
	return s
}

// master returns the Sentinel statistics of the only master.
func (f *fixture) master() *sentinel.MasterStats { return &f.sentinel.Masters[0] }

// get sends a GET request to a new server that is backed by the fixture.
func (f *fixture) get(t *testing.T, path string) (code int, body string) {
	t.Helper()
	return doRequest(t, f.server(), http.MethodGet, path)
}

func doRequest(t *testing.T, s *Server, method, path string) (code int, body string) {
	t.Helper()
	rec := httptest.NewRecorder()
	s.routes.ServeHTTP(rec, httptest.NewRequest(method, path, nil))
	return rec.Code, rec.Body.String()
}
