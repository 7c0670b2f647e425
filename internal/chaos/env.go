package chaos

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"holdfast/internal/redistest"
)

// Env is the environment of an endpoint: a cluster, plus whatever the fault sets up before the
// endpoint starts.
type Env struct {
	*redistest.Cluster
	virtualAddr       string             // shared by two endpoints; "" means a single endpoint with its own address
	endpointSentinels []string           // Sentinel addresses in the endpoint's configuration
	sentinelAuth      string             // Sentinel credentials, as a fragment of the endpoint's configuration
	foreign           *redistest.Cluster // another application's cluster, or nil
	cleanups          []func()           // run by tearDown in reverse order
}

func newEnv(c *redistest.Cluster) *Env { return &Env{Cluster: c, endpointSentinels: c.SentinelAddrs()} }

// clientHost returns the host that clients run on. It is next to the endpoint, so a partition never
// separates the two.
func (s *Env) clientHost() *redistest.Host {
	hosts := s.Endpoints()
	return hosts[len(hosts)-1]
}

// tearDown removes everything that was set up in addition to the cluster.
func (s *Env) tearDown() {
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	s.cleanups = nil
}

// foreignEpoch is higher than any epoch that the cluster under test reaches.
const foreignEpoch = 700

// setUpForeignCluster starts another application's Redis with one Sentinel, using the same master
// name and a higher epoch. That Sentinel is initially down. Its address is in the endpoint's
// configuration, like that of a retired Sentinel that was never removed.
func setUpForeignCluster(ctx context.Context, s *Env) (err error) {
	s.foreign, err = redistest.Start(ctx, redistest.Options{Sentinels: 1, MasterName: s.MasterName(), SentinelConf: []string{
		fmt.Sprintf("sentinel config-epoch %s %d", s.MasterName(), foreignEpoch),
		fmt.Sprintf("sentinel current-epoch %d", foreignEpoch),
	}})
	if err != nil {
		return fmt.Errorf("start another application's Redis: %w", err)
	}
	s.cleanups = append(s.cleanups, s.foreign.Stop)
	s.foreign.Sentinels[0].Kill()
	s.endpointSentinels = append(s.endpointSentinels, s.foreign.SentinelAddrs()...)
	return nil
}

// noEventsACL is the client ACL from the Sentinel documentation. It does not allow subscribing to
// events.
var noEventsACL = []string{"user application on >secret resetchannels -@all +auth +client|getname +client|id +client|setname +command +hello +ping +role " +
	"+sentinel|get-master-addr-by-name +sentinel|master +sentinel|myid +sentinel|replicas +sentinel|sentinels +sentinel|masters"}

// setUpRestrictedUser makes the endpoint log in as the user of noEventsACL.
func setUpRestrictedUser(_ context.Context, s *Env) error {
	s.sentinelAuth = ", username: application, password: secret"
	return nil
}

// setUpSentinelBalancer puts all Sentinels behind one round-robin address.
func setUpSentinelBalancer(ctx context.Context, s *Env) error {
	l, err := s.Endpoint().Listen("tcp", net.JoinHostPort(s.Endpoint().Addr(), "0"))
	if err != nil {
		return err
	}
	sentinels := s.endpointSentinels
	s.endpointSentinels = []string{l.Addr().String()}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	s.cleanups = append(s.cleanups, func() { cancel(); l.Close(); wg.Wait() })
	wg.Go(func() {
		for i := 0; ; i++ {
			client, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { s.relayTo(ctx, client, sentinels[i%len(sentinels)]) })
		}
	})
	return nil
}

// relayTo relays client to the given address until either side closes or ctx is done.
func (s *Env) relayTo(ctx context.Context, client net.Conn, to string) {
	defer client.Close()
	server, err := s.Endpoint().DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	relay(ctx, client, server)
}

// countForeignKeys counts the keys in the other application's Redis.
func (s *Env) countForeignKeys(ctx context.Context) (keys int, err error) {
	if s.foreign == nil {
		return 0, nil
	}
	info, err := s.foreign.Nodes[0].Info(ctx, "keyspace")
	for _, db := range info {
		n := 0
		if _, scanErr := fmt.Sscanf(db, "keys=%d", &n); scanErr != nil {
			return 0, fmt.Errorf("cannot parse the keyspace of another application's Redis: %q", db)
		}
		keys += n
	}
	return keys, err
}
