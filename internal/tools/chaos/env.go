package chaos

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"holdfast/internal/testkit/redistest"
)

// Env is the environment of an endpoint: a cluster, plus whatever the fault sets up before the
// endpoint starts.
type Env struct {
	*redistest.Cluster
	virtualAddr       string             // shared by two endpoints; "" means a single endpoint with its own address
	endpointSentinels []string           // Sentinel addresses in the endpoint's configuration
	sentinelKeys      string             // more keys of holdfast's section sentinel, each after a comma
	foreign           *redistest.Cluster // another application's cluster, or nil
	holdfast          holdfastSettings
	cleanups          []func() // run by tearDown in reverse order
}

func newEnv(c *redistest.Cluster) *Env { return &Env{Cluster: c, endpointSentinels: c.SentinelAddrs()} }

// clientHost returns the host that clients run on. It is next to the endpoint, so a partition never
// separates the two.
func (env *Env) clientHost() *redistest.Host {
	hosts := env.Endpoints()
	return hosts[len(hosts)-1]
}

// tearDown removes everything that was set up in addition to the cluster.
func (env *Env) tearDown() {
	for _, cleanup := range slices.Backward(env.cleanups) {
		cleanup()
	}
	env.cleanups = nil
}

// foreignEpoch is higher than any epoch that the cluster under test reaches.
const foreignEpoch = 700

// setUpForeignCluster starts another application's Redis with one Sentinel, using the same master
// name and a higher epoch. That Sentinel is initially down. Its address is in the endpoint's
// configuration, like that of a retired Sentinel that was never removed.
func setUpForeignCluster(ctx context.Context, env *Env) (err error) {
	env.foreign, err = redistest.Start(ctx, redistest.Options{Sentinels: 1, MasterName: env.MasterName(), SentinelConf: []string{
		fmt.Sprintf("sentinel config-epoch %s %d", env.MasterName(), foreignEpoch),
		fmt.Sprintf("sentinel current-epoch %d", foreignEpoch),
	}})
	if err != nil {
		return fmt.Errorf("start another application's Redis: %w", err)
	}
	env.cleanups = append(env.cleanups, env.foreign.Stop)
	env.foreign.Sentinels[0].Kill()
	env.endpointSentinels = append(env.endpointSentinels, env.foreign.SentinelAddrs()...)
	return nil
}

// noEventsACL is the client ACL from the Sentinel documentation. It does not allow subscribing to
// events.
var noEventsACL = []string{"user application on >secret resetchannels -@all +auth +client|getname +client|id +client|setname +command +hello +ping +role " +
	"+sentinel|get-master-addr-by-name +sentinel|master +sentinel|myid +sentinel|replicas +sentinel|sentinels +sentinel|masters"}

// setUpRestrictedUser makes the endpoint log in as the user of noEventsACL.
func setUpRestrictedUser(_ context.Context, env *Env) error {
	env.sentinelKeys = ", username: application, password: secret"
	return nil
}

// setUpSentinelBalancer puts all Sentinels behind one round-robin address.
func setUpSentinelBalancer(ctx context.Context, env *Env) error {
	addr, err := env.startRelay(ctx, env.endpointSentinels, func(c net.Conn) net.Conn { return c })
	env.endpointSentinels = []string{addr}
	return err
}

// startRelay returns an address whose clients are wrapped and relayed to each target in turn, until tearDown.
func (env *Env) startRelay(ctx context.Context, targets []string, wrap func(net.Conn) net.Conn) (string, error) {
	l, err := env.Endpoint().Listen("tcp", net.JoinHostPort(env.Endpoint().Addr(), "0"))
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	env.cleanups = append(env.cleanups, func() { cancel(); l.Close(); wg.Wait() })
	wg.Go(func() {
		for i := 0; ; i++ {
			client, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { env.relayTo(ctx, wrap(client), targets[i%len(targets)]) })
		}
	})
	return l.Addr().String(), nil
}

// relayTo relays client to the given address until either side closes or ctx is done.
func (env *Env) relayTo(ctx context.Context, client net.Conn, to string) {
	defer client.Close()
	server, err := env.Endpoint().DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	relay(ctx, client, server)
}

// countForeignKeys counts the keys in the other application's Redis.
func (env *Env) countForeignKeys(ctx context.Context) (keys int, err error) {
	if env.foreign == nil {
		return 0, nil
	}
	info, err := env.foreign.Nodes[0].Info(ctx, "keyspace")
	for _, db := range info {
		n := 0
		if _, scanErr := fmt.Sscanf(db, "keys=%d", &n); scanErr != nil {
			return 0, fmt.Errorf("cannot parse the keyspace of another application's Redis: %q", db)
		}
		keys += n
	}
	return keys, err
}
