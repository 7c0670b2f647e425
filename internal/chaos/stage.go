package chaos

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"holdfast/internal/redistest"
)

// Env is what an endpoint is put in front of: a cluster, and what a fault has set
// up beside it before the endpoint starts.
type Env struct {
	*redistest.Cluster
	virtualAddr       string             // virtual, and shared by two endpoints; "": there is one, at an address of its own
	endpointSentinels []string           // the addresses of Sentinels that the endpoint is told
	sentinelAuth      string             // what its configuration says besides, to be let in by them
	foreign           *redistest.Cluster // another application's; nil: there is none
	cleanups          []func()           // what strike takes away, the last first
}

func newEnv(c *redistest.Cluster) *Env { return &Env{Cluster: c, endpointSentinels: c.SentinelAddrs()} }

// clientHost is the host where clients are: beside the endpoint, so that a partition that
// hits it does not come between.
func (s *Env) clientHost() *redistest.Host {
	hosts := s.Endpoints()
	return hosts[len(hosts)-1]
}

// tearDown takes away what was set up beside the cluster.
func (s *Env) tearDown() {
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	s.cleanups = nil
}

// foreignEpoch is an epoch that the cluster on the stage does not reach.
const foreignEpoch = 700

// setUpForeignCluster is another application's Redis with one Sentinel, for a master of the same
// name and under a newer epoch. That Sentinel is down; it has an address that the
// endpoint is told, as of one that was retired and is still on its list.
func setUpForeignCluster(ctx context.Context, s *Env) (err error) {
	s.foreign, err = redistest.Start(ctx, redistest.Options{Sentinels: 1, MasterName: s.Name(), SentinelConf: []string{
		fmt.Sprintf("sentinel config-epoch %s %d", s.Name(), foreignEpoch),
		fmt.Sprintf("sentinel current-epoch %d", foreignEpoch),
	}})
	if err != nil {
		return fmt.Errorf("another application's Redis: %w", err)
	}
	s.cleanups = append(s.cleanups, s.foreign.Stop)
	s.foreign.Sentinels[0].Kill()
	s.endpointSentinels = append(s.endpointSentinels, s.foreign.SentinelAddrs()...)
	return nil
}

// noEventsACL is what Sentinel's documentation lets a client do: all but hear its events.
var noEventsACL = []string{"user application on >secret resetchannels -@all +auth +client|getname +client|id +client|setname +command +hello +ping +role " +
	"+sentinel|get-master-addr-by-name +sentinel|master +sentinel|myid +sentinel|replicas +sentinel|sentinels +sentinel|masters"}

// setUpRestrictedUser has the endpoint log in as such a client.
func setUpRestrictedUser(_ context.Context, s *Env) error {
	s.sentinelAuth = ", username: application, password: secret"
	return nil
}

// setUpSentinelBalancer puts all Sentinels behind one address, which leads to another one each time.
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

// relayTo passes bytes on between a client and a server, until either ends or ctx does.
func (s *Env) relayTo(ctx context.Context, client net.Conn, to string) {
	defer client.Close()
	server, err := s.Endpoint().DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	relay(ctx, client, server)
}

// countForeignKeys counts the keys in another application's Redis.
func (s *Env) countForeignKeys(ctx context.Context) (keys int, err error) {
	if s.foreign == nil {
		return 0, nil
	}
	info, err := s.foreign.Nodes[0].Info(ctx, "keyspace")
	for _, db := range info {
		n := 0
		if _, scanErr := fmt.Sscanf(db, "keys=%d", &n); scanErr != nil {
			return 0, fmt.Errorf("keyspace of another application's Redis: %q", db)
		}
		keys += n
	}
	return keys, err
}
