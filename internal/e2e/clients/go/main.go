// Command go is a test client that uses go-redis or rueidis with default options. See the
// library type in clients_test.go for what it must do.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

func main() {
	run := map[string]func(ctx context.Context, addr string) error{
		"go-redis": runGoRedis, "rueidis": runRueidis, "go-redis-writer": runWriter,
		"go-redis-sentinel": runGoRedisSentinel, "rueidis-sentinel": runRueidisSentinel,
		"go-redis-pool": runPool, "redsync": runRedsync, "asynq": runAsynq,
	}[os.Args[1]]
	if err := run(context.Background(), os.Args[2]+":"+os.Args[3]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

const numClients = 20

func runGoRedis(ctx context.Context, addr string) error {
	for i := range numClients {
		c := redis.NewClient(&redis.Options{Addr: addr})
		key := fmt.Sprint("go-redis-", i)
		if err := c.Set(ctx, key, key, 0).Err(); err != nil {
			return err
		}
		if got, err := c.Get(ctx, key).Result(); err != nil || got != key {
			return fmt.Errorf("GET %s: %q, %w", key, got, err)
		}
	}
	return printVersionAndWait("github.com/redis/go-redis/v9")
}

func runRueidis(ctx context.Context, addr string) error {
	for i := range numClients {
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}})
		if err != nil {
			return err
		}
		key := fmt.Sprint("rueidis-", i)
		if err := c.Do(ctx, c.B().Set().Key(key).Value(key).Build()).Error(); err != nil {
			return err
		}
		if got, err := c.Do(ctx, c.B().Get().Key(key).Build()).ToString(); err != nil || got != key {
			return fmt.Errorf("GET %s: %q, %w", key, got, err)
		}
	}
	return printVersionAndWait("github.com/redis/rueidis")
}

// printVersionAndWait prints the module's version and waits until standard input is closed.
func printVersionAndWait(module string) error {
	fmt.Println(moduleVersion(module))
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

func moduleVersion(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == module {
			return m.Version[1:]
		}
	}
	return "unknown"
}

// runWriter sends writes one at a time, with a read timeout much shorter than a failover.
// When standard input is closed, it prints the highest latency and returns.
func runWriter(ctx context.Context, addr string) error {
	c := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: 400 * time.Millisecond, MaxRetries: -1, PoolSize: 4})
	stdinClosed := make(chan error, 1)
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		stdinClosed <- err
	}()
	slowest := time.Duration(0)
	for n := 1; ; n++ {
		start := time.Now()
		if err := c.Incr(ctx, "writes").Err(); err != nil {
			return fmt.Errorf("command %d, after %v: %w", n, time.Since(start), err)
		}
		slowest = max(slowest, time.Since(start))
		if n == 100 {
			fmt.Println("writing")
		}
		select {
		case err := <-stdinClosed:
			fmt.Println(slowest)
			return err
		default:
		}
	}
}
