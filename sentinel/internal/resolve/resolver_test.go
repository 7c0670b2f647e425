package resolve

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/suite"
	"holdfast/node"
)

func parseAddrs(list ...string) []netip.Addr {
	var out []netip.Addr
	for _, s := range list {
		out = append(out, netip.MustParseAddr(s))
	}
	return out
}

func TestResolverMapsAndNormalizesAddresses(t *testing.T) {
	hosts := map[string][]netip.Addr{
		"db-1":   parseAddrs("10.0.0.1"),
		"dual":   parseAddrs("fd00::9", "10.0.0.9", "10.0.0.8"),
		"mapped": parseAddrs("::ffff:10.0.0.7"),
		"none":   nil,
	}
	resolver := New(map[string]string{
		"172.17.0.2:6379": "203.0.113.5:16379",
		"172.17.0.3":      "203.0.113.6",
		"inner":           "db-1",
	}, func(_ context.Context, host string) ([]netip.Addr, error) {
		if list, ok := hosts[host]; ok {
			return list, nil
		}
		return nil, errors.New("no such host")
	})
	for _, c := range []struct{ host, port, want, wantErr string }{
		{"10.0.0.1", "6379", "10.0.0.1:6379", ""},
		{"::ffff:10.0.0.1", "6379", "10.0.0.1:6379", ""},
		{"fd00::1", "6379", "[fd00::1]:6379", ""},
		{"[fd00::1]", "6379", "[fd00::1]:6379", ""},
		{"db-1", "6379", "10.0.0.1:6379", ""},
		{"dual", "6379", "10.0.0.8:6379", ""},
		{"mapped", "6379", "10.0.0.7:6379", ""},
		{"172.17.0.2", "6379", "203.0.113.5:16379", ""},
		{"172.17.0.2", "6380", "172.17.0.2:6380", ""},
		{"172.17.0.3", "6380", "203.0.113.6:6380", ""},
		{"inner", "6379", "10.0.0.1:6379", ""},
		{"none", "6379", "", "resolving none: no address found"},
		{"other", "6379", "", "resolving other: no such host"},
		{"", "6379", "", `":6379" is not a valid address`},
		{"10.0.0.1", "0", "", `"10.0.0.1:0" is not a valid address`},
		{"10.0.0.1", "65536", "", `"10.0.0.1:65536" is not a valid address`},
		{"10.0.0.1", "x", "", `"10.0.0.1:x" is not a valid address`},
	} {
		got, err := resolver.Master(t.Context(), c.host, c.port)
		wantErr := ""
		if err != nil {
			wantErr = err.Error()
		}
		if got != c.want || wantErr != c.wantErr {
			t.Errorf("resolveMaster(%s, %s) = %q, %q, want %q, %q", c.host, c.port, got, wantErr, c.want, c.wantErr)
		}
		if cached := resolver.Cached(c.host, c.port); cached != c.want {
			t.Errorf("resolveCached(%s, %s) = %q, want the same as resolveMaster", c.host, c.port, cached)
		}
	}
}

// A name is looked up again after dnsCacheTTL. If that lookup fails, the cached address stays in
// use.
func TestResolverCachesAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer, lookups := parseAddrs("10.0.0.1"), 0
		resolver := New(nil, func(context.Context, string) ([]netip.Addr, error) {
			lookups++
			if answer == nil {
				return nil, errors.New("no answer")
			}
			return answer, nil
		})
		step := func(wait time.Duration, want string, wantLookups int) {
			t.Helper()
			<-time.After(wait) // synctest's fake clock
			got, err := resolver.Master(t.Context(), "db", "1")
			if got != want || err != nil || lookups != wantLookups {
				t.Errorf("resolveMaster = %q, %v after %d lookups, want %q after %d", got, err, lookups, want, wantLookups)
			}
		}
		step(0, "10.0.0.1:1", 1)
		step(dnsCacheTTL-1, "10.0.0.1:1", 1)
		answer = parseAddrs("10.0.0.2")
		step(1, "10.0.0.2:1", 2)
		answer = nil
		step(dnsCacheTTL, "10.0.0.2:1", 3)
		step(1, "10.0.0.2:1", 3)
	})
}

// A slow DNS server only briefly delays callers that have a cached address, and its reply is used
// however late it arrives.
func TestResolverToleratesSlowDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delay := time.Duration(0)
		resolver := New(nil, func(ctx context.Context, host string) ([]netip.Addr, error) {
			select {
			case <-time.After(delay):
				return parseAddrs("10.0.0.1"), nil
			case <-ctx.Done():
				return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true}
			}
		})
		step := func(host, want, wantErr string, maxWait time.Duration) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			got, err := resolver.Master(ctx, host, "1")
			if got != want || (err == nil) != (wantErr == "") || err != nil && err.Error() != wantErr {
				t.Errorf("resolveMaster(%s) = %q, %v, want %q, %q", host, got, err, want, wantErr)
			}
			if took := time.Since(start); took > maxWait {
				t.Errorf("resolveMaster(%s) took too long: %v", host, took)
			}
			if node.IsUnreachable(err) {
				t.Errorf("DNS error %v is classified as a node timeout", err)
			}
		}
		step("known", "10.0.0.1:1", "", 0)
		delay = 5 * time.Second / 2
		step("slow", "", "resolving slow: no DNS reply yet", time.Second)
		step("slow", "", "resolving slow: no DNS reply yet", time.Second)
		step("slow", "10.0.0.1:1", "", time.Second)
		delay = time.Hour
		step("mute", "", "resolving mute: no DNS reply yet", time.Second)
		<-time.After(lookupTimeout) // synctest's fake clock
		step("mute", "", "resolving mute: i/o timeout", 0)
		step("known", "10.0.0.1:1", "", RefreshWait)
		step("known", "10.0.0.1:1", "", 0)
		<-time.After(lookupTimeout)
		resolver.lookups.Wait()
	})
}

func TestResolverCacheIsBounded(t *testing.T) {
	suite.Slow(t)
	resolver := New(nil, func(context.Context, string) ([]netip.Addr, error) { return parseAddrs("10.0.0.1"), nil })
	if _, err := resolver.Master(t.Context(), "master", "1"); err != nil {
		t.Fatal(err)
	}
	for i := range 3 * maxHosts {
		if _, err := resolver.Other(t.Context(), "h"+strconv.Itoa(i), "1"); err != nil {
			t.Fatal(err)
		}
	}
	if resolver.Cached("master", "1") == "" {
		t.Error("the master's name was evicted from the cache")
	}
	if len(resolver.hosts) > maxHosts {
		t.Errorf("cache has %d hosts, want at most maxHosts", len(resolver.hosts))
	}
}

// If a Sentinel announces one of holdfast's own listeners, dialling it would make holdfast wait for
// its own reply.
func TestOwnListenersAreNotDialled(t *testing.T) {
	resolver := New(map[string]string{"10.99.0.1:7000": "127.0.0.1:6379"}, nil)
	resolver.AddListenAddr("0.0.0.0:6379")
	resolver.AddListenAddr("127.0.0.2:6380")
	for _, c := range []struct {
		host, port string
		own        bool
	}{
		{"127.0.0.1", "6379", true}, {"::1", "6379", true}, {"10.99.0.1", "7000", true}, {"127.0.0.2", "6380", true},
		{"10.99.0.1", "6379", false}, {"127.0.0.1", "6380", false}, {"127.0.0.1", "6381", false},
	} {
		addr, err := resolver.Master(t.Context(), c.host, c.port)
		if errors.Is(err, ErrOwnListener) != c.own || (addr == "") != c.own || (resolver.Cached(c.host, c.port) == "") != c.own {
			t.Errorf("%s:%s: resolveMaster = %q, %v; resolveCached = %q", c.host, c.port, addr, err, resolver.Cached(c.host, c.port))
		}
	}
}

// However often an address fails, its name is looked up at a bounded rate, and callers do not wait
// for the retries.
func TestDNSRetriesAreRateLimited(t *testing.T) {
	for _, ip := range []string{"10.0.0.1", ""} {
		synctest.Test(t, func(t *testing.T) {
			lookups := 0
			resolver := New(nil, func(context.Context, string) ([]netip.Addr, error) {
				if lookups++; ip == "" {
					return nil, errors.New("no such host")
				}
				return parseAddrs(ip), nil
			})
			count := func(d time.Duration) int {
				lookups = 0
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) { // synctest's fake clock
					_, _ = resolver.Master(t.Context(), "db", "1")
					resolver.Refresh("10.0.0.1:1")
					synctest.Wait()
				}
				return lookups
			}
			if got := count(time.Second); got != 10 {
				t.Errorf("%q: %d lookups in the first second, want 10", ip, got)
			}
			count(fastRetryPeriod)
			if got := count(time.Second); got != 2 {
				t.Errorf("%q: %d lookups per second after fastRetryPeriod, want 2", ip, got)
			}
		})
	}
}
