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
	"holdfast/internal/redistest"
	"holdfast/internal/respclient"
	"holdfast/internal/rig"
)

// Endpoint puts something in front of the cluster, on the host s.Endpoint(). The
// log takes what its program prints; if it is nil, Program captures that.
type Endpoint func(ctx context.Context, s *Env, log io.Writer) (*Front, error)

// Front is an endpoint that runs.
type Front struct {
	Addr    string       // for clients
	Stop    func()       // ends it, and waits until it has ended
	Process *rig.Process // nil: it has none

	// What a holdfast can be asked, and told; nil for others.
	Status     func(context.Context) (*health.Status, error)
	Switchover func(context.Context) error // a planned failover of its own making
}

// Start runs the endpoint and waits until it answers PING.
func (e Endpoint) Start(ctx context.Context, c *redistest.Cluster, log io.Writer) (*Front, error) {
	return e.start(ctx, newEnv(c), log)
}

func (e Endpoint) start(ctx context.Context, s *Env, log io.Writer) (*Front, error) {
	endpoint, err := e(ctx, s, log)
	if err != nil {
		return nil, fmt.Errorf("start the endpoint: %w", err)
	}
	await := retry
	if endpoint.Process != nil {
		await = endpoint.Process.Await
	}
	err = await(ctx, func() error { return ping(ctx, s.clientHost(), endpoint.Addr) })
	if err != nil {
		endpoint.Stop()
		return nil, fmt.Errorf("the endpoint %s: %w", endpoint.Addr, err)
	}
	return endpoint, nil
}

// ping asks for one PONG, from a host.
func ping(ctx context.Context, from *redistest.Host, addr string) error {
	nc, err := from.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	c := respclient.New(nc, time.Second)
	defer c.Close()
	r, err := c.Do("PING")
	if err == nil && r.Text != "PONG" {
		err = fmt.Errorf("PING answered %s", r)
	}
	return err
}

// Direct is no endpoint at all: the address of the first master, whoever is
// master later.
func Direct(ctx context.Context, s *Env, _ io.Writer) (*Front, error) {
	master, err := s.Master(ctx)
	if err != nil {
		return nil, err
	}
	return &Front{Addr: master.Addr, Stop: func() {}}, nil
}

// startProcess runs a program whose last argument is the file with this configuration.
func startProcess(host *redistest.Host, addr, conf string, log io.Writer, binary string, args ...string) (*Front, error) {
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
	return &Front{Addr: addr, Process: p, Stop: func() {
		p.Kill()
		_ = os.RemoveAll(dir) // in the system's own directory for such files
	}}, nil
}
