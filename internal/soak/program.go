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

	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
	"holdfast/proxy"
)

// proxyProcess is holdfast as an operator runs it: processes that follow each other.
type proxyProcess struct {
	*rig.Holdfast
	versions         []string // of the binary: each reload starts the next
	path             string   // where the program is started from: a link to one of them
	addr, tlsAddr    string   // in the clear, and with TLS
	initialFootprint footprint
}

// RunBinary soaks a holdfast binary instead of the data path in this process: what a reload does
// between two processes is tried, too. If there are several versions of it, each reload goes to the
// next. Its log is kept if something does not fit.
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
		return nil, fmt.Errorf("%w; its log is %s", err, log.Name())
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
		fmt.Fprintf(cfg.Out, "its log is %s\n", log.Name())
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
	p.Holdfast, err = rig.Start(rig.Options{Program: p.path, Config: string(configYAML(c, cfg, ca, p.addr, p.tlsAddr)), Log: log})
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

// installNextVersion has the next version at the path of the program, and the present one next after that.
func (p *proxyProcess) installNextVersion() error {
	next := p.path + ".next"
	if err := os.Symlink(p.versions[0], next); err != nil {
		return err
	}
	p.versions = append(p.versions[1:], p.versions[0])
	return os.Rename(next, p.path)
}

// reload has the successor take over, and waits for that.
func (p *proxyProcess) reload(ctx context.Context) error {
	if err := p.installNextVersion(); err != nil {
		return err
	}
	_, err := p.Command(ctx, "reload")
	return err
}

// checkNoLeaks makes sure that the reloads have left nothing behind when the clients have gone: no
// process but the first and the one that serves, which is one more successor, and no bigger than the
// first was.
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
			return fmt.Errorf("the processes %v are left beside the first, instead of one", all)
		}
		now := p.footprint(ctx, all[0])
		rep.Footprints = [2]string{p.initialFootprint.String(), now.String()}
		if now.descriptors > p.initialFootprint.descriptors+countSlack || now.goroutines > p.initialFootprint.goroutines+countSlack || now.memoryKB > p.initialFootprint.memoryKB+memorySlackKB {
			return fmt.Errorf("at the end the process has %v, at the beginning it had %v", now, p.initialFootprint)
		}
		return nil
	})
}

const (
	// countSlack descriptors and goroutines are those of the lines to other processes, and of
	// conversations with Sentinels that are just under way.
	countSlack = 8
	// memorySlackKB are what a process of this size may differ by from one start to the next.
	memorySlackKB = 8 << 10
)
