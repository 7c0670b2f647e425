//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// class describes a workload. Endpoints are only compared within a class.
type class struct {
	name          string
	title         string
	command       string        // GET, SET, mixed, or a space-separated list to send in turn; see application.go
	valueSize     int           // bytes
	conns         int           // active connections
	pipeline      int           // commands per batch; a batch is sent once the previous one is answered
	rate          float64       // total commands per second (open loop); 0 means closed loop
	deepPipeline  int           // if set, one more connection sends batches this deep in a closed loop; its latency is not recorded
	distance      time.Duration // added to every round trip to the master
	idleConns     int           // connections that send one PING and then stay idle
	useGoRedis    bool          // conns is the number of goroutines sharing one go-redis client and its pool
	useBullMQ     bool          // conns is the worker's concurrency, and a job counts as one command
	shortLived    bool          // each connection is closed and replaced once it has sent each of its commands
	tls           bool          // clients use TLS; the endpoint connects to Redis in plaintext
	writePercent  int           // percentage of commands that are SETs, sent consecutively unless randomKeys is set
	randomKeys    int           // if set, each command has a random one of this many keys, and the SETs are at random positions
	withReplicas  bool          // Redis has two replicas that an endpoint may read from
	waitReplicas  int           // set by the endpoint: clients send WAIT for this many replicas after each batch
	constantReply bool          // set by the endpoint: every GET returns the value of key 0
}

// mixedCommands is the class.command of a workload with 10% transactions and 10% blocking commands.
// A proxy cannot simply forward either on a shared connection.
const mixedCommands = "mixed"

func getClass(name, title string, size, conns, pipeline int) class {
	return class{name: name, title: title, command: "GET", valueSize: size, conns: conns, pipeline: pipeline}
}

// smallValueSize is the value size, in bytes, of the classes that measure per-command rather than
// per-byte cost.
const smallValueSize = 64

// classes lists all classes in the order in which they run.
var classes = []class{
	getClass("c1", "GET 64 B, 1 connection", smallValueSize, 1, 1),
	getClass("c50", "GET 64 B, 50 connections", smallValueSize, 50, 1),
	getClass("c500", "GET 64 B, 500 connections", smallValueSize, 500, 1),
	getClass("p16", "GET 64 B, 50 connections, pipeline 16", smallValueSize, 50, 16),
	getClass("p100", "GET 64 B, 50 connections, pipeline 100", smallValueSize, 50, 100),
	{name: "set", title: "SET 64 B, 50 connections", command: "SET", valueSize: smallValueSize, conns: 50, pipeline: 1},
	{name: "setp16", title: "SET 64 B, 50 connections, pipeline 16", command: "SET", valueSize: smallValueSize, conns: 50, pipeline: 16},
	{name: "setmux", title: "SET 64 B, open loop, 1 000/s on 1 connection", command: "SET", valueSize: smallValueSize, conns: 1, pipeline: 1, rate: 1_000},
	getClass("1k", "GET 1 KiB, 50 connections", 1<<10, 50, 1),
	getClass("16k", "GET 16 KiB, 50 connections", 16<<10, 50, 1),
	getClass("64k", "GET 64 KiB, 20 connections", 64<<10, 20, 1),
	getClass("256k", "GET 256 KiB, 10 connections", 256<<10, 10, 1),
	getClass("1m", "GET 1 MiB, 10 connections", 1<<20, 10, 1),
	{name: "open", title: "GET 64 B, open loop, 10 000/s over 50 connections (Poisson, latency from the scheduled send time)",
		command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, rate: 10_000},
	{name: "mix", title: "50 connections: 80 % GET 64 B, 10 % MULTI GET EXEC in one write (counted as one command), 10 % BLMOVE of a list that is never empty",
		command: mixedCommands, valueSize: smallValueSize, conns: 50, pipeline: 1},
	{name: "goredis", title: "go-redis with default options: GET 64 B from 50 goroutines", command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, useGoRedis: true},
	{name: "short", title: "connect, GET 64 B, close: 50 connections at a time", command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, shortLived: true},
	smallClass("script", "EVALSHA of one INCR, 50 connections", scriptCommand, 50, 1),
	smallClass("multi", "MULTI INCR EXPIRE EXEC in one write (counted as one command), 50 connections", transactionCommand, 50, 1),
	smallClass("app", "GET 64 B, script and transaction in turn, 50 connections", "GET EVALSHA MULTI", 50, 1),
	besideClass,
	bullMQClass,
	idleClass("idle5k", 5_000),
	idleClass("idle15k", 15_000),
	withReplicaReads(getClass("r50", "", smallValueSize, 50, 1), 0),
	withReplicaReads(getClass("r50w1", "", smallValueSize, 50, 1), 1),
	withReplicaReads(getClass("r50w", "", smallValueSize, 50, 1), 10),
	withRandomKeys(withReplicaReads(getClass("r100k", "", smallValueSize, 50, 1), 1), 100_000),
	withReplicaReads(getClass("r500", "", smallValueSize, 500, 1), 0),
	withReplicaReads(getClass("r500w1", "", smallValueSize, 500, 1), 1),
	withReplicaReads(getClass("r500w", "", smallValueSize, 500, 1), 10),
	withReplicaReads(getClass("rp16", "", smallValueSize, 50, 16), 0),
	withReplicaReads(getClass("rp16w1", "", smallValueSize, 50, 16), 1),
	withReplicaReads(getClass("rp16w", "", smallValueSize, 50, 16), 10),
	replicatedSetClass("w1", 1, 1),
	replicatedSetClass("w50", 50, 1),
	replicatedSetClass("w500", 500, 1),
	replicatedSetClass("wp16", 50, 16),
	withTLS(getClass("tls50", "GET 64 B, 50 connections with TLS", smallValueSize, 50, 1)),
	withTLS(getClass("tls500", "GET 64 B, 500 connections with TLS", smallValueSize, 500, 1)),
	withTLS(getClass("tls64k", "GET 64 KiB, 20 connections with TLS", 64<<10, 20, 1)),
	far(smallClass("script", "EVALSHA of one INCR, 200 connections", scriptCommand, 200, 1)),
	far(getClass("p5000", "GET 64 B, 1 connection, pipeline 5 000", smallValueSize, 1, 5_000)),
	far(smallClass("mixscript", "1 connection, a pipeline of 50 times GET 64 B and script", "GET EVALSHA", 1, 100)),
	far(smallClass("mixmulti", "1 connection, a pipeline of 50 times GET 64 B and transaction", "GET MULTI", 1, 100)),
	far(class{name: "connect", title: "connect, AUTH, SELECT, GET 64 B, close (counted as three commands): 10 connections at a time",
		command: loginCommands, valueSize: smallValueSize, conns: 10, pipeline: 1, shortLived: true}),
	far(besideClass),
	far(bullMQClass),
}

// besideClass measures how much a deep pipeline delays other clients.
var besideClass = class{name: "beside", title: "GET 64 B, open loop, 2 000/s over 10 connections, beside 1 connection with pipeline 5 000 (latency of the 10, throughput of all)",
	command: "GET", valueSize: smallValueSize, conns: 10, pipeline: 1, rate: 2_000, deepPipeline: 5_000}

// bullMQClass has a command only for verifyReplies.
var bullMQClass = class{name: "bullmq", title: "BullMQ under Node.js: trivial jobs, one queue, one worker with concurrency 50 (a job is counted as one command)",
	command: scriptCommand, valueSize: smallValueSize, conns: 50, pipeline: 1, useBullMQ: true}

func smallClass(name, title, command string, conns, pipeline int) class {
	return class{name: name, title: title, command: command, valueSize: smallValueSize, conns: conns, pipeline: pipeline}
}

// far puts the master about as far away as another availability zone.
func far(c class) class {
	c.name, c.distance = "far-"+c.name, 2*time.Millisecond
	return c
}

func withReplicaReads(c class, writes int) class {
	c.withReplicas, c.writePercent = true, writes
	c.title = fmt.Sprintf("GET 64 B and %d %% SET, %d connections, pipeline %d, two replicas", writes, c.conns, c.pipeline)
	return c
}

func withRandomKeys(c class, keys int) class {
	c.randomKeys = keys
	c.title += fmt.Sprintf(", %d keys chosen at random", keys)
	return c
}

func replicatedSetClass(name string, conns, pipeline int) class {
	return class{name: name, title: fmt.Sprintf("SET 64 B, %d connections, pipeline %d, two replicas", conns, pipeline),
		command: "SET", valueSize: smallValueSize, conns: conns, pipeline: pipeline, withReplicas: true}
}

func withTLS(c class) class {
	c.tls = true
	return c
}

func idleClass(name string, idle int) class {
	return class{name: name, title: fmt.Sprintf("%d idle connections plus 50 active ones (GET 64 B)", idle),
		command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, idleConns: idle}
}

// selectClasses returns the classes named in a comma-separated list, or all classes if the list is
// empty.
func selectClasses(list string) ([]class, error) {
	if list == "" {
		return classes, nil
	}
	var selected []class
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(classes, func(c class) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown class %q; valid classes: %s", name, classNames())
		}
		selected = append(selected, classes[i])
	}
	return selected, nil
}

func classNames() string {
	names := make([]string, len(classes))
	for i, c := range classes {
		names[i] = c.name
	}
	return strings.Join(names, ", ")
}
