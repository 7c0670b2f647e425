package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// This file uses the libraries in Sentinel mode. See the sentinelLibrary type in
// sentinel_client_test.go for what it must do.

// sentinelClient is the part of a library's client that the test needs.
type sentinelClient struct {
	push  func(key, value string) error
	get   func(key string) (string, error)
	close func()
}

func runGoRedisSentinel(ctx context.Context, addr string) error {
	return runSentinelClients("github.com/redis/go-redis/v9", func(replica bool) (sentinelClient, error) {
		c := redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:       "mymaster",
			SentinelAddrs:    []string{addr},
			SentinelPassword: os.Getenv("SENTINEL_PASSWORD"),
			ReplicaOnly:      replica,
			MaxRetries:       -1, // a retry would hide an error
		})
		return sentinelClient{
			push:  func(key, value string) error { return c.RPush(ctx, key, value).Err() },
			get:   func(key string) (string, error) { return c.Get(ctx, key).Result() },
			close: func() { c.Close() },
		}, nil
	})
}

func runRueidisSentinel(ctx context.Context, addr string) error {
	return runSentinelClients("github.com/redis/rueidis", func(replica bool) (sentinelClient, error) {
		c, err := rueidis.NewClient(rueidis.ClientOption{
			InitAddress: []string{addr},
			Sentinel:    rueidis.SentinelOption{MasterSet: "mymaster", Password: os.Getenv("SENTINEL_PASSWORD")},
			ReplicaOnly: replica,
		})
		if err != nil {
			return sentinelClient{}, err
		}
		return sentinelClient{
			push: func(key, value string) error {
				return c.Do(ctx, c.B().Rpush().Key(key).Element(value).Build()).Error()
			},
			get:   func(key string) (string, error) { return c.Do(ctx, c.B().Get().Key(key).Build()).ToString() },
			close: c.Close,
		}, nil
	})
}

// runSentinelClients runs a new client for each line of standard input.
func runSentinelClients(module string, connect func(replica bool) (sentinelClient, error)) error {
	fmt.Println("version", moduleVersion(module))
	stdin, markClosed := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		args := strings.Fields(lines.Text())
		clients.Go(func() {
			read, key := args[0] == "read", args[1]
			c, err := connect(read)
			if err != nil {
				report(key, err)
				return
			}
			defer c.close()
			if read {
				value, err := c.get(key)
				report(key, err, "value", key, value)
				return
			}
			count, _ := strconv.Atoi(args[2])
			for n := 1; n <= count || count == 0 && stdin.Err() == nil; n++ {
				report(key, c.push(key, strconv.Itoa(n)), "ack", key, n)
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	markClosed()
	clients.Wait()
	return lines.Err()
}

// report prints err or, if that is nil, the result.
func report(key string, err error, result ...any) {
	if err != nil {
		fmt.Printf("error %s: %v\n", key, err)
		return
	}
	fmt.Println(result...)
}
