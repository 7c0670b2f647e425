package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// Crashes repeatedly kills or freezes a master while clients write and the replicas lag.
// Replication data in flight is dropped, as when the master's machine loses power. Each crash uses
// a new cluster and one listener for each acknowledge setting.
type Crashes struct {
	Count  int
	Seed   uint64
	Server string // passed to redistest.Find
	Out    io.Writer
}

// ackSettings are the acknowledge settings under test. Only the first may lose writes. It must lose
// some, or the test proves nothing.
var ackSettings = []string{"master", "1", "all"}

const pushersPerListener = 4

// Run reports whether "acknowledge: master" lost some writes and the other settings lost none.
func (c Crashes) Run(ctx context.Context) (ok bool) {
	r := rand.New(rand.NewPCG(c.Seed, 0))
	acked, lost := make([]int, len(ackSettings)), make([]int, len(ackSettings))
	for n := 1; n <= c.Count; n++ {
		crashNode := (*redistest.Node).Freeze
		if n%2 == 1 {
			crashNode = func(n *redistest.Node) error { n.Kill(); return nil }
		}
		pushers, err := c.runCrash(ctx, crashNode, time.Duration(20+r.IntN(30))*time.Millisecond, time.Duration(20+r.IntN(30))*time.Millisecond)
		if err != nil {
			fmt.Fprintf(c.Out, "crash %d: %v\n", n, err)
			return false
		}
		for i, p := range pushers {
			acked[i/pushersPerListener] += len(p.acked)
			lost[i/pushersPerListener] += p.lost
		}
		fmt.Fprintf(c.Out, "%d of %d crashes; acknowledged writes lost:", n, c.Count)
		for i, setting := range ackSettings {
			fmt.Fprintf(c.Out, "  acknowledge: %s  %d of %d", setting, lost[i], acked[i])
		}
		fmt.Fprintln(c.Out)
	}
	return lost[0] > 0 && lost[1] == 0 && lost[2] == 0
}

// runCrash crashes a master whose replicas have the given lags, and returns the clients with their
// results.
func (c Crashes) runCrash(ctx context.Context, crashNode func(*redistest.Node) error, lags ...time.Duration) (pushers []*pusher, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cluster, err := redistest.Start(ctx, redistest.Options{Replicas: len(lags), Sentinels: 3, Server: c.Server})
	if err != nil {
		return nil, err
	}
	defer cluster.Stop()
	old := cluster.Nodes[0]
	var relays []*redistest.Relay
	for i, lag := range lags {
		r, err := redistest.NewRelay(old.Addr, lag)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		relays = append(relays, r)
		if err := replicate(ctx, cluster.Nodes[1+i], r.Addr()); err != nil {
			return nil, err
		}
	}
	h, err := c.startProxy(ctx, cluster)
	if err != nil {
		return nil, err
	}
	defer h.Stop()
	var writing sync.WaitGroup
	for i, l := range h.Stats().Listeners {
		for n := range pushersPerListener {
			p := &pusher{key: fmt.Sprint("list:", ackSettings[i], ":", n), ready: make(chan struct{})}
			if p.conn, err = respclient.Dial(l.Address, 0); err != nil {
				return nil, err
			}
			defer p.conn.Close()
			pushers = append(pushers, p)
			writing.Go(p.push)
		}
	}
	for _, p := range pushers {
		select {
		case <-p.ready:
		case <-ctx.Done():
			err = fmt.Errorf("too few writes to %s were acknowledged: %w", p.key, ctx.Err())
		}
	}
	var crashing sync.WaitGroup
	for _, r := range relays {
		crashing.Go(r.Close)
	}
	crashing.Go(func() { err = errors.Join(err, crashNode(old)) })
	crashing.Wait()
	master, awaitErr := cluster.AwaitMaster(ctx, func(n *redistest.Node) bool { return n != old })
	for _, p := range pushers {
		p.conn.Close()
	}
	writing.Wait()
	if err = errors.Join(err, awaitErr); err != nil {
		return nil, err
	}
	for _, p := range pushers {
		if err := p.countLost(ctx, master); err != nil {
			return nil, err
		}
	}
	return pushers, nil
}

// startProxy starts holdfast with one listener for each setting.
func (c Crashes) startProxy(ctx context.Context, cluster *redistest.Cluster) (*rig.InProcess, error) {
	var text strings.Builder
	fmt.Fprintf(&text, "sentinel: {addresses: [%s]}\ndrain: {timeout: 0s}\nlisteners:\n", strings.Join(cluster.SentinelAddrs(), ", "))
	for _, setting := range ackSettings {
		fmt.Fprintf(&text, "  - {address: \"127.0.0.1:0\", master: %s, acknowledge: %s}\n", cluster.MasterName(), setting)
	}
	cfg, err := config.Parse([]byte(text.String()), nil)
	if err != nil {
		return nil, err
	}
	return rig.StartInProcess(ctx, cfg, zerolog.Nop(), nil)
}

// replicate makes n a replica of addr and waits until the link is up.
func replicate(ctx context.Context, n *redistest.Node, addr string) error {
	host, port, _ := strings.Cut(addr, ":")
	if _, err := n.Do(ctx, "REPLICAOF", host, port); err != nil {
		return err
	}
	return rig.Poll(ctx, 5*time.Millisecond, func() error {
		if info, _ := n.Info(ctx, "replication"); info["master_link_status"] != "up" || info["master_port"] != port {
			return fmt.Errorf("%s is not replicating from its master", n)
		}
		return nil
	})
}

// pusher appends numbers to a list, one at a time.
type pusher struct {
	key   string
	conn  *respclient.Conn
	ready chan struct{} // closed after five acknowledged writes
	acked []string
	lost  int // acknowledged writes missing on the new master
}

// push writes until the connection closes.
func (p *pusher) push() {
	for n := 0; ; n++ {
		element := fmt.Sprint(n)
		reply, err := p.conn.Do("RPUSH", p.key, element)
		if err != nil {
			return
		}
		if reply.Kind != ':' {
			continue // not acknowledged
		}
		if p.acked = append(p.acked, element); len(p.acked) == 5 {
			close(p.ready)
		}
	}
}

// countLost counts the acknowledged writes that are missing on master.
func (p *pusher) countLost(ctx context.Context, master *redistest.Node) error {
	reply, err := master.Do(ctx, "LRANGE", p.key, 0, -1)
	if err != nil {
		return err
	}
	stored := map[string]bool{}
	for _, element := range reply.([]any) {
		stored[fmt.Sprint(element)] = true
	}
	p.lost = len(slices.DeleteFunc(slices.Clone(p.acked), func(e string) bool { return stored[e] }))
	return nil
}
