package main

// The Go programs of applications_test.go, which describes their input and output.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

var reports = sync.OnceValue(func() *os.File { return os.NewFile(3, "reports") })

func emit(kind, format string, args ...any) {
	fmt.Fprintln(reports(), kind, fmt.Sprintf(format, args...))
}

// readTimeout exceeds holdfast's default max_wait.
const readTimeout = time.Minute

// repeat calls step forever. It reports errors.
func repeat(step func() error) {
	for {
		if err := step(); err != nil {
			emit("error", "%v", err)
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// counter is a key that only grows.
type counter struct {
	client       *redis.Client
	key          string
	acknowledged atomic.Int64
}

// read returns the counter's value, and reports if it lacks an acknowledged write.
func (c *counter) read(ctx context.Context) (int64, error) {
	want := c.acknowledged.Load()
	got, err := c.client.Get(ctx, c.key).Int64()
	if err != nil && !errors.Is(err, redis.Nil) {
		return 0, err
	}
	if got < want {
		emit("wrong", "stale read: GET %s returned %d after %d", c.key, got, want)
	}
	return got, nil
}

// wrote records an acknowledged write, and reports if an earlier one was lost.
func (c *counter) wrote(value int64) {
	if last := c.acknowledged.Swap(value); value <= last {
		emit("wrong", "lost update: %s became %d after %d", c.key, value, last)
	}
	emit("done", "%s=%d", c.key, value)
}

// readOften keeps the pool busy. An idle pool gives a worker the same connection every time.
func (c *counter) readOften(ctx context.Context) {
	repeat(func() error {
		time.Sleep(3 * time.Millisecond)
		_, err := c.read(ctx)
		return err
	})
}

// runPool has workers that share a pool. Each writes its own counter, pauses and reads it.
func runPool(ctx context.Context, addr string) error {
	emit("version", "%s", moduleVersion("github.com/redis/go-redis/v9"))
	client := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: readTimeout})
	for i := range 4 {
		c := &counter{client: client, key: fmt.Sprint("go-redis:", i)}
		go c.readOften(ctx)
		go repeat(func() error {
			time.Sleep(rand.N(100 * time.Millisecond)) // lets the replicas catch up, and answer
			value, err := client.Incr(ctx, c.key).Result()
			if err != nil {
				return err
			}
			c.wrote(value)
			time.Sleep(time.Millisecond)
			_, err = c.read(ctx)
			return err
		})
	}
	select {}
}

// runRedsync increments one counter with GET and SET, under a lock.
func runRedsync(ctx context.Context, addr string) error {
	emit("version", "%s", moduleVersion("github.com/go-redsync/redsync/v4"))
	client := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: readTimeout})
	locks := redsync.New(goredis.NewPool(client))
	c := &counter{client: client, key: "redsync:counter"}
	increment := func() error {
		time.Sleep(rand.N(50 * time.Millisecond))
		// The lock must not expire while its owner's commands are held.
		lock := locks.NewMutex("redsync:lock", redsync.WithExpiry(2*readTimeout))
		if err := lock.Lock(); errors.As(err, new(*redsync.RedisError)) {
			return err
		} else if err != nil {
			return nil // other workers had it at each try
		}
		defer func() {
			// After an error the lock may still be there, until it expires.
			for {
				if _, err := lock.Unlock(); !errors.As(err, new(*redsync.RedisError)) {
					return
				}
			}
		}()
		value, err := c.read(ctx)
		if err != nil {
			return err
		}
		if err := client.Set(ctx, c.key, value+1, 0).Err(); err != nil {
			return err
		}
		c.wrote(value + 1)
		return nil
	}
	for range 3 {
		go c.readOften(ctx)
		go repeat(increment)
	}
	select {}
}

// runAsynq is a producer and a worker.
func runAsynq(ctx context.Context, addr string) error {
	emit("version", "%s", moduleVersion("github.com/hibiken/asynq"))
	options := asynq.RedisClientOpt{Addr: addr, ReadTimeout: readTimeout}
	startWorker := func(c asynq.Config) error {
		return asynq.NewServer(options, c).Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
			time.Sleep(100 * time.Millisecond)
			emit("done", "%s", task.Payload())
			return nil
		}))
	}
	// TaskCheckInterval is shorter than the default only to keep the test short.
	if err := startWorker(asynq.Config{Concurrency: 2, TaskCheckInterval: 100 * time.Millisecond}); err != nil {
		return err
	}
	client := asynq.NewClient(options)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if _, err := client.Enqueue(asynq.NewTask("job", []byte(lines.Text()))); err != nil {
			emit("error", "%v", err)
		} else {
			emit("queued", "%s", lines.Text())
		}
	}
	// If the reply to a fetch is lost, asynq retries the task when it finds its lease expired, which
	// takes up to two minutes. Instead of waiting, backdate the leases and start another worker,
	// which looks for expired leases at once.
	const backdate = `for _, id in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do redis.call('ZADD', KEYS[1], 0, id) end return 0`
	if err := options.MakeRedisClient().(*redis.Client).Eval(ctx, backdate, []string{"asynq:{default}:lease"}).Err(); err != nil {
		return err
	}
	if err := startWorker(asynq.Config{
		RetryDelayFunc:           func(int, error, *asynq.Task) time.Duration { return 0 },
		DelayedTaskCheckInterval: 100 * time.Millisecond,
	}); err != nil {
		return err
	}
	select {}
}
