package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"holdfast/health"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// Endpoint starts a proxy in front of the cluster, on the host env.Endpoint(). The proxy's output
// goes to log. If log is nil, RunningEndpoint.Process captures it.
type Endpoint func(ctx context.Context, env *Env, log io.Writer) (*RunningEndpoint, error)

// RunningEndpoint is an endpoint that has been started.
type RunningEndpoint struct {
	Addr    string       // address that clients connect to
	Stop    func()       // stops the endpoint and waits for it to exit
	Process *rig.Process // nil if the endpoint is not a separate process

	// Status and Switchover are nil unless the endpoint is holdfast.
	Status     func(context.Context) (*health.Status, error)
	Switchover func(context.Context) error // runs holdfast switchover

	// These are nil unless the endpoint is holdfast.
	startSwitchover func(flags ...string) (*rig.Process, error)
	startAnother    func(*Env) (*RunningEndpoint, error) // starts an instance that the caller must stop
	others          []*RunningEndpoint                   // further instances, over which a run spreads its clients
}

func (e *RunningEndpoint) instances() []*RunningEndpoint {
	return append([]*RunningEndpoint{e}, e.others...)
}

// Start starts the endpoint and waits until it replies to PING.
func (e Endpoint) Start(ctx context.Context, c *redistest.Cluster, log io.Writer) (*RunningEndpoint, error) {
	return e.start(ctx, newEnv(c), log)
}

func (e Endpoint) start(ctx context.Context, env *Env, log io.Writer) (*RunningEndpoint, error) {
	endpoint, err := e(ctx, env, log)
	if err != nil {
		return nil, fmt.Errorf("start the endpoint: %w", err)
	}
	await := retry
	if endpoint.Process != nil {
		await = endpoint.Process.Await
	}
	for _, instance := range endpoint.instances() {
		if err := await(ctx, func() error { return ping(ctx, env.clientHost(), instance.Addr) }); err != nil {
			endpoint.Stop()
			return nil, fmt.Errorf("endpoint %s: %w", instance.Addr, err)
		}
	}
	return endpoint, nil
}

// ping sends PING to addr from the given host and expects PONG.
func ping(ctx context.Context, from *redistest.Host, addr string) error {
	nc, err := from.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	c := respclient.New(nc, time.Second)
	defer c.Close()
	r, err := c.Do("PING")
	if err == nil && r.Text != "PONG" {
		err = fmt.Errorf("PING returned %s", r)
	}
	return err
}

// Direct is an Endpoint without a proxy: clients connect to the initial master, even after a
// failover.
func Direct(ctx context.Context, env *Env, _ io.Writer) (*RunningEndpoint, error) {
	master, err := env.Master(ctx)
	if err != nil {
		return nil, err
	}
	return &RunningEndpoint{Addr: master.Addr, Stop: func() {}}, nil
}

// startProcess writes conf to a temporary file and runs binary with that file as its last argument.
func startProcess(host *redistest.Host, addr, conf string, log io.Writer, binary string, args ...string) (*RunningEndpoint, error) {
	path, err := exec.LookPath(binary)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "chaos-")
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "conf")
	if err := os.WriteFile(file, []byte(conf), 0o600); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	cmd := exec.Command(path, append(args, file)...)
	cmd.Stdout, cmd.Stderr = log, log
	p, err := rig.StartProcess(host, cmd)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &RunningEndpoint{Addr: addr, Process: p, Stop: func() {
		p.Kill()
		_ = os.RemoveAll(dir) // best effort: it is in the system's temporary directory
	}}, nil
}
