package tryout

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/config"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeServer answers the first bytes of each connection with reply, and then stays silent. dials
// counts the connections.
func fakeServer(t *testing.T, reply string) (s Server, dials *atomic.Int32) {
	dials = new(atomic.Int32)
	data := []byte(reply)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait) // hangs if a connection is left open
	return Server{Address: "fake:1", Dial: func(context.Context) (net.Conn, error) {
		dials.Add(1)
		client, server := net.Pipe()
		wg.Go(func() {
			_, _ = server.Read(make([]byte, 1))
			wg.Go(func() { _, _ = server.Write(data) })
			_, _ = io.Copy(io.Discard, server)
		})
		return client, nil
	}}, dials
}

// attempts calls each function of the package.
var attempts = map[string]func(context.Context, Server) error{
	"Read": func(ctx context.Context, s Server) error {
		_, err := Read(ctx, s)
		return err
	},
	"MasterAddress": func(ctx context.Context, s Server) error {
		_, _, err := MasterAddress(ctx, s, "m")
		return err
	},
	"ReadThrough": func(ctx context.Context, s Server) error {
		_, err := ReadThrough(ctx, s, "m", false, func(string) (Server, error) { return Server{}, errors.New("unknown address") })
		return err
	},
}

func TestRepliesCannotMakeGoRedisAllocateMuch(t *testing.T) {
	const inHello = "%1\r\n+modules\r\n"
	for name, tc := range map[string]struct{ reply, want string }{
		"bulk":             {inHello + "$500000000\r\n", "exceed"},
		"blob error":       {"!500000000\r\n", "exceed"},
		"array":            {inHello + "*5000000\r\n", "exceed"},
		"set":              {inHello + "~5000000\r\n", "exceed"},
		"map":              {"%2000000\r\n", "exceed"},
		"push":             {">5000000\r\n+message\r\n", "exceed"},
		"attribute":        {"|2000000\r\n", "exceed"},
		"overflow":         {inHello + "*9223372036854775807\r\n", "too large"},
		"nested lengths":   {inHello + strings.Repeat("*20000\r\n", 900), "exceed"},
		"endless nesting":  {inHello + strings.Repeat("*1\r\n", 1<<20), "exceed"},
		"deep nesting":     {inHello + strings.Repeat("*1\r\n", 10000) + "_\r\n", "nesting"},
		"endless line":     {"+" + strings.Repeat("x", 8<<20), "exceed"},
		"endless pushes":   {strings.Repeat(">1\r\n+a\r\n", 1<<20), "exceed"},
		"length in a line": {">2\r\n+a\r\n+b\n%2000000\r\n", "line feed"},
		"not RESP":         {"HTTP/1.1 400 Bad Request\r\n", "unknown type"},
	} {
		for function, attempt := range attempts {
			t.Run(name+"/"+function, func(t *testing.T) {
				s, dials := fakeServer(t, tc.reply)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				err := attempt(ctx, s)
				runtime.ReadMemStats(&after)
				// A Sentinel client does not read pushes, so it fails at the first one.
				if err == nil || ctx.Err() != nil || !strings.Contains(err.Error(), tc.want) && (function == "Read" || name != "endless pushes") {
					t.Errorf("error %.200v, want %q", err, tc.want)
				}
				if n := after.TotalAlloc - before.TotalAlloc; n > 8<<20 {
					t.Errorf("allocated %d MiB", n>>20)
				}
				if dials.Load() != 1 {
					t.Errorf("%d connections, want 1", dials.Load())
				}
			})
		}
	}
}

func TestAttemptEndsWithItsContext(t *testing.T) {
	for function, attempt := range attempts {
		s, _ := fakeServer(t, "%1\r\n")
		cause := errors.New("too slow")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, cause)
		if err := attempt(ctx, s); !errors.Is(err, cause) {
			t.Errorf("%s: %v", function, err)
		}
		cancel()
	}
}

func TestFailedDialIsNotRetried(t *testing.T) {
	for function, attempt := range attempts {
		var dials atomic.Int32
		err := attempt(t.Context(), Server{Address: "fake:1", Dial: func(context.Context) (net.Conn, error) {
			dials.Add(1)
			return nil, io.EOF
		}})
		if !errors.Is(err, io.EOF) || dials.Load() != 1 {
			t.Errorf("%s: %v after %d dials", function, err, dials.Load())
		}
	}
}

func TestErrorsHaveNoPassword(t *testing.T) {
	for function, attempt := range attempts {
		for _, reply := range []string{"-ERR 'hunter2' is wrong\r\n", "-DENIED no such command, with args beginning with: 'hunt\r\n"} {
			s, _ := fakeServer(t, reply+reply)
			s.Login = config.Login{Password: "hunter2"}
			if err := attempt(t.Context(), s); err == nil || strings.Contains(err.Error(), "hunt") {
				t.Errorf("%s: %v", function, err)
			}
		}
	}
}
