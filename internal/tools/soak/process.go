package soak

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/proxy"
)

// proxyProcess runs the holdfast binary as an operator does. Each reload starts a new process.
type proxyProcess struct {
	*rig.Holdfast
	versions         []string // paths of binaries; each reload starts the next one
	path             string   // symlink to one of the versions, from which holdfast is started
	addr, tlsAddr    string   // plaintext and TLS listener
	initialFootprint footprint
}

// RunBinary is like Run but tests a holdfast binary, which also covers the handover between
// processes. With several versions, each reload switches to the next one. The log file is kept if
// there is a mismatch.
func RunBinary(ctx context.Context, cfg Config, versions ...string) (*Report, error) {
	cfg = cfg.withDefaults()
	c, ca, cleanup, err := setUpCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer cleanup()
	log, err := os.CreateTemp("", "holdfast-soak-*.log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p, err := startProxyProcess(ctx, c, cfg, ca, versions, log)
	if err != nil {
		return nil, fmt.Errorf("%w; holdfast's log is in %s", err, log.Name())
	}
	defer p.Close()
	r := newRunState(cfg, p.addr)
	r.proxy = &inProcessProxy{tlsAddr: p.tlsAddr, tlsConfig: &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}}
	rep := &Report{}
	r.runWithFaults(ctx, c, p.reload, rep, func() proxy.Stats { return proxy.Stats{} })
	if err := errors.Join(p.checkNoLeaks(ctx, rep), p.Stop()); err != nil {
		r.recordMismatch(err.Error())
	}
	if r.fillReport(rep); rep.OK() {
		os.Remove(log.Name())
	} else {
		fmt.Fprintf(cfg.Out, "holdfast's log is in %s\n", log.Name())
	}
	return rep, nil
}

func startProxyProcess(ctx context.Context, c *redistest.Cluster, cfg Config, ca *pki.Authority, versions []string, log io.Writer) (*proxyProcess, error) {
	p := &proxyProcess{path: ca.File("holdfast")}
	for _, v := range versions {
		path, err := filepath.Abs(v)
		if err != nil {
			return nil, err
		}
		p.versions = append(p.versions, path)
	}
	err := errors.Join(p.installNextVersion(), rig.FreeAddrs(nil, &p.addr, &p.tlsAddr))
	if err != nil {
		return nil, err
	}
	p.Holdfast, err = rig.Start(rig.Options{Binary: p.path, Config: string(configYAML(c, cfg, ca, p.addr, p.tlsAddr)), Log: log})
	if err != nil {
		return nil, err
	}
	if err := p.AwaitReady(ctx); err != nil {
		p.Close()
		return nil, err
	}
	p.initialFootprint = p.footprint(ctx, p.Pid())
	return p, nil
}

// installNextVersion points the symlink at the next version and rotates the list.
func (p *proxyProcess) installNextVersion() error {
	next := p.path + ".next"
	if err := os.Symlink(p.versions[0], next); err != nil {
		return err
	}
	p.versions = append(p.versions[1:], p.versions[0])
	return os.Rename(next, p.path)
}

// reload runs holdfast reload and waits until the new process has taken over.
func (p *proxyProcess) reload(ctx context.Context) error {
	if err := p.installNextVersion(); err != nil {
		return err
	}
	_, err := p.RunCommand(ctx, "reload")
	return err
}

// checkNoLeaks checks that the reloads left nothing behind once the clients are gone. After one
// more reload, only the first process and the serving process may remain, and the latter must be no
// larger than the first was at startup.
func (p *proxyProcess) checkNoLeaks(ctx context.Context, rep *Report) error {
	if rep.Reloads == 0 || ctx.Err() != nil {
		return nil
	}
	if err := p.reload(ctx); err != nil {
		return err
	}
	return rig.Poll(context.WithoutCancel(ctx), 10*time.Millisecond, func() error {
		all := p.Successors()
		if len(all) != 1 {
			return fmt.Errorf("processes %v remain besides the first one, want exactly one", all)
		}
		now := p.footprint(ctx, all[0])
		rep.Footprints = [2]string{p.initialFootprint.String(), now.String()}
		if now.descriptors > p.initialFootprint.descriptors+countSlack || now.goroutines > p.initialFootprint.goroutines+countSlack || now.memoryKB > p.initialFootprint.memoryKB+memorySlackKB {
			return fmt.Errorf("leak: the process uses %v at the end, but used %v at the start", now, p.initialFootprint)
		}
		return nil
	})
}

const (
	// countSlack allows for the descriptors and goroutines of connections to other holdfast
	// processes and of Sentinel queries in progress.
	countSlack = 8
	// memorySlackKB allows for the variation in memory use from one start to the next.
	memorySlackKB = 8 << 10
)
