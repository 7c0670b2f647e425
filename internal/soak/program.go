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

// program is holdfast as an operator runs it: processes that follow each other.
type program struct {
	*rig.Holdfast
	versions   []string // of the binary: each reload starts the next
	path       string   // where the program is started from: a link to one of them
	addr, safe string   // in the clear, and with TLS
	began      footprint
}

// Program soaks a holdfast binary instead of the data path in this process: what a reload does
// between two processes is tried, too. If there are several versions of it, each reload goes to the
// next. Its log is kept if something does not fit.
func Program(ctx context.Context, cfg Config, versions ...string) (*Report, error) {
	cfg = cfg.withDefaults()
	c, authority, leave, err := stage(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer leave()
	log, err := os.CreateTemp("", "holdfast-soak-*.log")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p, err := startProgram(ctx, c, cfg, authority, versions, log)
	if err != nil {
		return nil, fmt.Errorf("%w; its log is %s", err, log.Name())
	}
	defer p.Close()
	r := newRun(cfg, p.addr)
	r.front = &front{safe: p.safe, trust: &tls.Config{RootCAs: authority.Pool(), ServerName: "localhost"}}
	rep := &Report{}
	r.faultsDuring(ctx, c, p.reload, rep, func() proxy.Stats { return proxy.Stats{} })
	if err := errors.Join(p.alone(ctx, rep), p.Stop()); err != nil {
		r.mismatch(err.Error())
	}
	if r.report(rep); rep.OK() {
		os.Remove(log.Name())
	} else {
		fmt.Fprintf(cfg.Out, "its log is %s\n", log.Name())
	}
	return rep, nil
}

func startProgram(ctx context.Context, c *redistest.Cluster, cfg Config, authority *pki.Authority, versions []string, log io.Writer) (*program, error) {
	p := &program{path: authority.File("holdfast")}
	for _, v := range versions {
		path, err := filepath.Abs(v)
		if err != nil {
			return nil, err
		}
		p.versions = append(p.versions, path)
	}
	err := errors.Join(p.install(), rig.FreeAddrs(nil, &p.addr, &p.safe))
	if err != nil {
		return nil, err
	}
	p.Holdfast, err = rig.Start(rig.Options{Program: p.path, Config: string(configuration(c, cfg, authority, p.addr, p.safe)), Log: log})
	if err != nil {
		return nil, err
	}
	if err := p.AwaitReady(ctx); err != nil {
		p.Close()
		return nil, err
	}
	p.began = p.footprint(ctx, p.Pid())
	return p, nil
}

// install has the next version at the path of the program, and the present one next after that.
func (p *program) install() error {
	next := p.path + ".next"
	if err := os.Symlink(p.versions[0], next); err != nil {
		return err
	}
	p.versions = append(p.versions[1:], p.versions[0])
	return os.Rename(next, p.path)
}

// reload has the successor take over, and waits for that.
func (p *program) reload(ctx context.Context) error {
	if err := p.install(); err != nil {
		return err
	}
	_, err := p.Command(ctx, "reload")
	return err
}

// alone makes sure that the reloads have left nothing behind when the clients have gone: no
// process but the first and the one that serves, which is one more successor, and no bigger than the
// first was.
func (p *program) alone(ctx context.Context, rep *Report) error {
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
		rep.Footprints = [2]string{p.began.String(), now.String()}
		if now.descriptors > p.began.descriptors+fewMore || now.goroutines > p.began.goroutines+fewMore || now.memory > p.began.memory+fewMoreKB {
			return fmt.Errorf("at the end the process has %v, at the beginning it had %v", now, p.began)
		}
		return nil
	})
}

const (
	// fewMore descriptors and goroutines are those of the lines to other processes, and of
	// conversations with Sentinels that are just under way.
	fewMore = 8
	// fewMoreKB are what a process of this size may differ by from one start to the next.
	fewMoreKB = 8 << 10
)
