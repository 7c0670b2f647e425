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

	"holdfast/internal/redistest"
	launch "holdfast/internal/rig"
)

// instance is a running endpoint; of direct there is no process but Redis.
type instance struct {
	endpoint
	port        int
	tlsPort     int         // where it speaks TLS, if it does
	clientTLS   *tls.Config // for that port
	metricsPort int         // where it tells its metrics, if it does
	proc        *process    // nil: direct
}

// dialTarget is where a class' clients come in.
func (i *instance) dialTarget(c class) dialTarget {
	if c.tls {
		return dialTarget{i.tlsPort, i.clientTLS}
	}
	return dialTarget{port: i.port}
}

// startEndpoint runs an endpoint of its own and returns when it answers PING. The
// caller stops it with rig.stop.
func (r *testbed) startEndpoint(ctx context.Context, e endpoint) (*instance, error) {
	i := &instance{endpoint: e, port: r.redisPort, tlsPort: r.redisTLSPort, clientTLS: r.certs.client}
	if e.binary == "" {
		return i, nil
	}
	for _, port := range []*int{&i.port, &i.tlsPort, &i.metricsPort} {
		var err error
		if *port, err = redistest.FreePort(); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp(r.dir, e.name+"-")
	if err != nil {
		return nil, err
	}
	args, err := e.setup(r, i, dir)
	if err != nil {
		return nil, err
	}
	if i.proc, err = r.startProcess(append([]string{e.binary}, args...)); err != nil {
		return nil, err
	}
	if err := i.proc.Await(ctx, i.ping); err != nil {
		r.stopEndpoint(i)
		return nil, err
	}
	return i, nil
}

// ping asks at every door that there is.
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

// supports reports whether a class is for this endpoint.
func (e endpoint) supports(c class) bool { return e.skipReason(c) == "" }

// skipReason is why a class is not for this endpoint, all that there is to say.
func (e endpoint) skipReason(c class) string {
	var reasons []string
	for _, lacks := range e.skipRules {
		if reason := lacks(c); reason != "" {
			reasons = append(reasons, reason)
		}
	}
	return strings.Join(reasons, "; ")
}

// adaptClass is the class as this endpoint answers it.
func (e endpoint) adaptClass(c class) class {
	c.constantReply, c.waitReplicas = e.constantReply, e.waitReplicas
	return c
}

// verifyReplies asks an endpoint for one value of every size and one of every kind of
// command in full, byte for byte, because the generator compares large replies
// only at their ends.
func (i *instance) verifyReplies(selected []class) error {
	for _, c := range selected {
		if !i.supports(c) {
			continue
		}
		for _, key := range []int{0, 3, 7, keyCount(c.valueSize) - 1} {
			request, reply := i.adaptClass(c).exchange(key)
			if err := roundTrip(i.dialTarget(c), connTimeout, request, reply); err != nil {
				return fmt.Errorf("%s: %s of %d bytes: %w", i.name, c.command, c.valueSize, err)
			}
		}
	}
	return nil
}

// mallocsTolerance is how many objects mallocs may be off by: the runtime counts small
// ones by the page that they fill, and being asked costs a few thousand.
const mallocsTolerance = 10_000

// mallocs is how many objects a holdfast has allocated on its heap so far, by
// its own metrics.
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
	return 0, fmt.Errorf("%s tells no allocations", i.name)
}
