package chaos

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// initiatorKill kills a holdfast during its switchover. Like a sidecar, it has no clients.
type initiatorKill struct {
	step      string // the text of the progress line after which it is killed
	failsOver bool   // by then, a Sentinel has started the failover
}

func (k initiatorKill) fault(name string) Fault {
	return withLaggingSwitchover(Fault{Name: name, Title: fmt.Sprintf("switchover whose holdfast is killed after %q", k.step), inject: k.inject}, 2)
}

func (k initiatorKill) inject(ctx context.Context, inj *injector) error {
	old, err := k.kill(ctx, inj)
	if err != nil {
		return err
	}
	if k.failsOver {
		inj.wantFailovers = 1
		_, err = inj.awaitNewMaster(ctx, old)
	} else {
		err = rig.Sleep(ctx, 2*sentinelPeriod) // long enough for a pause that causes a failover
	}
	if err != nil {
		return err
	}
	master, err := inj.awaitRecovery(ctx)
	if err != nil {
		return err
	}
	if !k.failsOver && master != old {
		return fmt.Errorf("%s became the master, although no failover was requested", master.Name)
	}
	return awaitDryRun(ctx, inj.endpoint) // nothing is left that prevents the next switchover
}

// kill starts a further holdfast and its switchover, and kills it. It returns the old master.
func (k initiatorKill) kill(ctx context.Context, inj *injector) (*redistest.Node, error) {
	gate := &stepGate{step: k.step}
	env, err := gate.relayCluster(ctx, inj.Env)
	if err != nil {
		return nil, err
	}
	initiator, err := inj.endpoint.startAnother(env)
	if err != nil {
		return nil, err
	}
	defer initiator.Stop()
	if err := awaitDryRun(ctx, initiator); err != nil {
		return nil, err
	}
	old, err := inj.checkLag(ctx)
	if err != nil {
		return nil, err
	}
	command, err := initiator.startSwitchover()
	if err != nil {
		return nil, err
	}
	defer command.Kill()
	gate.command.Store(command)
	if err := command.AwaitLog(ctx, k.step); err != nil {
		return nil, err
	}
	initiator.Process.Kill()
	inj.recordEvent("killed the initiator, which had printed:\n%s", command.Tail())
	return old, nil
}

func awaitDryRun(ctx context.Context, e *RunningEndpoint) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return rig.Poll(ctx, 250*time.Millisecond, func() error {
		command, err := e.startSwitchover("--dry-run")
		if err == nil && command.Wait() != nil {
			err = fmt.Errorf("a dry run fails:\n%s", command.Tail())
		}
		return err
	})
}

// stepGate withholds what a holdfast sends after a step of its switchover. A signal alone would
// come too late, because some steps are microseconds apart.
type stepGate struct {
	step    string
	command atomic.Pointer[rig.Process] // holdfast switchover; nil until it has started
}

// printDelay is the time that holdfast switchover gets to print a step.
const printDelay = 10 * time.Millisecond

// relayCluster returns a copy of env in which holdfast reaches all servers through the gate.
func (g *stepGate) relayCluster(ctx context.Context, env *Env) (*Env, error) {
	var pairs, sentinels []string
	for _, n := range slices.Concat(env.Nodes, env.Sentinels) {
		addr, err := env.startRelay(ctx, []string{n.Addr}, func(c net.Conn) net.Conn { return gatedConn{c, g} })
		if err != nil {
			return nil, err
		}
		pairs = append(pairs, fmt.Sprintf("%q: %q", n.AnnouncedAddr(), addr))
		if slices.Contains(env.Sentinels, n) {
			sentinels = append(sentinels, addr)
		}
	}
	gated := *env
	gated.endpointSentinels, gated.sentinelKeys = sentinels, ", address_map: {"+strings.Join(pairs, ", ")+"}"
	return &gated, nil
}

type gatedConn struct {
	net.Conn
	gate *stepGate
}

func (c gatedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if command := c.gate.command.Load(); command != nil {
		time.Sleep(printDelay)
		if strings.Contains(command.Log(), c.gate.step) {
			<-command.Done()
			return 0, net.ErrClosed
		}
	}
	return n, err
}
