//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/redistest"
	launch "holdfast/internal/testkit/rig"
)

type process = launch.Process

// testbed is a Redis without persistence, a Sentinel that monitors it, and the endpoints in front
// of them. It tracks every process that it starts.
type testbed struct {
	dir                     string // temporary, removed by close
	redis                   *process
	redisPort, sentinelPort int
	masterPort              int // where endpoints reach Redis: redisPort, or that of the relay
	redisTLSPort            int // 0 if no class uses TLS
	replicaPorts            []int
	certs                   *certFiles
	running                 []*process
}

// newTestbed starts Redis and Sentinel, waits until both reply, and stores the data for the
// selected classes.
func newTestbed(ctx context.Context, server string, selected []class, distance time.Duration) (*testbed, error) {
	dir, err := os.MkdirTemp("", "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	bed := &testbed{dir: dir}
	if bed.certs, err = newCertFiles(dir); err == nil {
		err = bed.startRedis(ctx, server, selected)
	}
	if slices.ContainsFunc(selected, func(c class) bool { return c.withReplicas }) {
		for i := 0; i < 2 && err == nil; i++ {
			err = bed.startReplica(ctx, server, i)
		}
	}
	bed.masterPort = bed.redisPort
	if err == nil && distance > 0 {
		bed.masterPort, err = bed.startRelay(ctx, distance)
	}
	if err == nil {
		err = bed.startSentinel(ctx, server)
	}
	if err == nil {
		err = bed.seedData(selected)
	}
	if err != nil {
		bed.close()
		return nil, err
	}
	return bed, nil
}

// startRedis enables TLS only if a class needs it, because not every Redis build supports it.
func (bed *testbed) startRedis(ctx context.Context, server string, selected []class) error {
	var err error
	if bed.redisPort, err = redistest.FreePort(); err != nil {
		return err
	}
	argv := []string{server, "--bind", "127.0.0.1", "--port", fmt.Sprint(bed.redisPort),
		"--dir", bed.dir, "--save", "", "--appendonly", "no", "--tcp-backlog", "4096", "--maxclients", "20000",
		"--repl-diskless-sync-delay", "0"}
	if slices.ContainsFunc(selected, func(c class) bool { return c.tls }) {
		if bed.redisTLSPort, err = redistest.FreePort(); err != nil {
			return err
		}
		argv = append(argv, "--tls-port", fmt.Sprint(bed.redisTLSPort), "--tls-cert-file", bed.certs.cert, "--tls-key-file", bed.certs.key,
			"--tls-auth-clients", "no", "--tls-protocols", "TLSv1.3", "--tls-ciphersuites", tls.CipherSuiteName(tlsCipher))
	}
	if bed.redis, err = bed.startProcess(argv); err != nil {
		return err
	}
	return bed.redis.Await(ctx, func() error {
		return roundTrip(dialTarget{port: bed.redisPort}, time.Second, encode("PING"), []byte("+PONG\r\n"))
	})
}

// startReplica waits until the replica is in sync, so that the Sentinel, which starts afterwards,
// discovers it immediately.
func (bed *testbed) startReplica(ctx context.Context, server string, i int) error {
	port, err := redistest.FreePort()
	if err != nil {
		return err
	}
	dir := filepath.Join(bed.dir, fmt.Sprint("replica-", i))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	p, err := bed.startProcess([]string{server, "--bind", "127.0.0.1", "--port", fmt.Sprint(port), "--dir", dir, "--save", "", "--tcp-backlog", "4096",
		"--maxclients", "20000", "--replicaof", "127.0.0.1", fmt.Sprint(bed.redisPort)})
	if err != nil {
		return err
	}
	bed.replicaPorts = append(bed.replicaPorts, port)
	waitRequest := encode("WAIT", fmt.Sprint(i+1), "100")
	return p.Await(ctx, func() error {
		return roundTrip(dialTarget{port: bed.redisPort}, time.Second, waitRequest, fmt.Appendf(nil, ":%d\r\n", i+1))
	})
}

// startSentinel uses a long down-after-milliseconds, so that a saturated Redis does not trigger a
// failover.
func (bed *testbed) startSentinel(ctx context.Context, server string) error {
	var err error
	if bed.sentinelPort, err = redistest.FreePort(); err != nil {
		return err
	}
	path, err := writeFile(bed.dir, "sentinel.conf", `bind 127.0.0.1
port %d
dir %s
sentinel monitor %s 127.0.0.1 %d 1
sentinel down-after-milliseconds %s 60000
`, bed.sentinelPort, bed.dir, masterName, bed.masterPort, masterName)
	if err != nil {
		return err
	}
	p, err := bed.startProcess([]string{server, path, "--sentinel"})
	if err != nil {
		return err
	}
	request := encode("SENTINEL", "GET-MASTER-ADDR-BY-NAME", masterName)
	address := encode("127.0.0.1", fmt.Sprint(bed.masterPort))
	return p.Await(ctx, func() error { return roundTrip(dialTarget{port: bed.sentinelPort}, time.Second, request, address) })
}

// seedData stores every value that the selected classes read.
func (bed *testbed) seedData(selected []class) error {
	fd, err := dial(bed.redisPort, connTimeout)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	loaded := map[string]bool{} // keyed by request
	var seeds [][2][]byte
	for _, c := range selected {
		for _, seed := range c.seedCommands() {
			if !loaded[string(seed[0])] {
				loaded[string(seed[0])], seeds = true, append(seeds, seed)
			}
		}
	}
	for batch := range slices.Chunk(seeds, 100) {
		var requests, replies []byte
		for _, seed := range batch {
			requests, replies = append(requests, seed[0]...), append(replies, seed[1]...)
		}
		if _, err := blockingSocket(fd).Write(requests); err != nil {
			return fmt.Errorf("redis: %w", err)
		}
		if err := expectReply(blockingSocket(fd), replies); err != nil {
			return fmt.Errorf("redis: %w", err)
		}
	}
	if len(bed.replicaPorts) == 0 {
		return nil
	}
	if _, err := blockingSocket(fd).Write(encode("WAIT", fmt.Sprint(len(bed.replicaPorts)), "0")); err != nil {
		return fmt.Errorf("redis: %w", err)
	}
	return expectReply(blockingSocket(fd), fmt.Appendf(nil, ":%d\r\n", len(bed.replicaPorts)))
}

func (bed *testbed) startProcess(argv []string) (*process, error) {
	p, err := launch.StartProcess(nil, exec.Command(argv[0], argv[1:]...))
	if err == nil {
		bed.running = append(bed.running, p)
	}
	return p, err
}

// stopEndpoint kills the instance's process, if it has one.
func (bed *testbed) stopEndpoint(i *instance) {
	if i.proc == nil {
		return
	}
	i.proc.Kill()
	bed.running = slices.DeleteFunc(bed.running, func(p *process) bool { return p == i.proc })
}

// close kills all processes and removes the temporary directory.
func (bed *testbed) close() {
	for _, p := range slices.Backward(bed.running) {
		p.Kill()
	}
	os.RemoveAll(bed.dir)
}

// meterFor returns a meter for a run against i. The testbed's other processes do not count as
// foreign load.
func (bed *testbed) meterFor(i *instance) *cpuMeter {
	m := &cpuMeter{redisPID: bed.redis.Pid()}
	if i.proc != nil {
		m.proxyPID = i.proc.Pid()
	}
	for _, p := range bed.running {
		if pid := p.Pid(); pid != m.redisPID && pid != m.proxyPID {
			m.otherPIDs = append(m.otherPIDs, pid)
		}
	}
	return m
}
