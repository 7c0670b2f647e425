//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
	launch "holdfast/internal/testkit/rig"
)

// instance is a running endpoint.
type instance struct {
	endpoint
	port        int
	tlsPort     int         // if the endpoint supports TLS
	clientTLS   *tls.Config // for connecting to tlsPort
	metricsPort int         // if the endpoint serves metrics
	proc        *process    // nil for a direct connection to Redis
}

// dialTarget returns where the clients of a class connect.
func (i *instance) dialTarget(c class) dialTarget {
	if c.tls {
		return dialTarget{i.tlsPort, i.clientTLS}
	}
	return dialTarget{port: i.port}
}

// startEndpoint starts a new instance of e and waits until it replies to PING. The caller must stop
// it with stopEndpoint.
func (bed *testbed) startEndpoint(ctx context.Context, e endpoint) (*instance, error) {
	i := &instance{endpoint: e, port: bed.masterPort, tlsPort: bed.redisTLSPort, clientTLS: bed.certs.client}
	if e.binary == "" {
		return i, nil
	}
	for _, port := range []*int{&i.port, &i.tlsPort, &i.metricsPort} {
		var err error
		if *port, err = redistest.FreePort(); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp(bed.dir, e.name+"-")
	if err != nil {
		return nil, err
	}
	args, err := e.setup(bed, i, dir)
	if err != nil {
		return nil, err
	}
	if i.proc, err = bed.startProcess(append([]string{e.binary}, args...)); err != nil {
		return nil, err
	}
	if err = i.proc.Await(ctx, i.ping); err == nil && e.samplesKeys {
		err = i.keepSamplingKeys()
	}
	if err != nil {
		bed.stopEndpoint(i)
		return nil, err
	}
	return i, nil
}

// ping sends PING to the plaintext port and, if supported, to the TLS port.
func (i *instance) ping() error {
	for _, c := range []class{{}, {tls: true}} {
		if c.tls && !i.supports(c) {
			continue
		}
		if err := roundTrip(i.dialTarget(c), time.Second, encode("PING"), []byte("+PONG\r\n")); err != nil {
			return err
		}
	}
	return nil
}

// supports reports whether the endpoint can run a class.
func (e endpoint) supports(c class) bool { return e.skipReason(c) == "" }

// skipReason returns all reasons why the endpoint cannot run a class, or "" if it can.
func (e endpoint) skipReason(c class) string {
	var reasons []string
	for _, rule := range e.skipRules {
		if reason := rule(c); reason != "" {
			reasons = append(reasons, reason)
		}
	}
	return strings.Join(reasons, "; ")
}

// adaptClass returns c with the endpoint-specific fields set.
func (e endpoint) adaptClass(c class) class {
	c.constantReply, c.waitReplicas = e.constantReply, e.waitReplicas
	return c
}

// verifyReplies checks complete replies, byte for byte, for every value size and kind of command.
// The generator only compares the head and tail of large replies.
func (i *instance) verifyReplies(selected []class) error {
	for _, c := range selected {
		if !i.supports(c) {
			continue
		}
		for _, key := range []int{0, 3, 7, keyCount(c.valueSize) - 1} {
			var request, reply []byte
			for turn := range c.turns() {
				command, answer := i.adaptClass(c).exchange(key*len(c.turns()) + turn)
				request, reply = append(request, command...), append(reply, answer...)
			}
			if err := roundTrip(i.dialTarget(c), connTimeout, request, reply); err != nil {
				return fmt.Errorf("%s: %s of %d bytes: %w", i.name, c.command, c.valueSize, err)
			}
		}
	}
	return nil
}

// mallocsTolerance is the possible error of mallocs, in objects. The runtime counts small objects a
// page at a time, and serving the metrics allocates a few thousand.
const mallocsTolerance = 10_000

// mallocs returns the number of heap objects that holdfast has allocated so far, according to its
// metrics.
func (i *instance) mallocs() (float64, error) {
	_, metrics, err := launch.Get(context.Background(), nil, fmt.Sprintf("http://127.0.0.1:%d/metrics", i.metricsPort))
	if err != nil {
		return 0, err
	}
	for line := range strings.SplitSeq(metrics, "\n") {
		if text, ok := strings.CutPrefix(line, "go_memstats_mallocs_total "); ok {
			return strconv.ParseFloat(text, 64)
		}
	}
	return 0, fmt.Errorf("%s has no allocation metric", i.name)
}
