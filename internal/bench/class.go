//go:build linux

package main

import (
	"fmt"
	"slices"
	"strings"
)

// class is one kind of load. Endpoints are compared within a class only.
type class struct {
	name          string
	title         string
	command       string  // GET, SET or mixed
	valueSize     int     // bytes of a value
	conns         int     // busy connections
	pipeline      int     // commands per batch; the next batch leaves when all are answered
	rate          float64 // commands per second of all connections together (open loop); 0: closed loop
	idleConns     int     // connections that do one PING and then nothing
	useGoRedis    bool    // conns are goroutines that share a client of go-redis, with as many connections as that likes
	shortLived    bool    // a connection is closed with its first answer, and another takes its place
	tls           bool    // clients speak TLS to the endpoint, which speaks to Redis in the clear
	writePercent  int     // of a hundred commands, in a row
	withReplicas  bool    // Redis has two, from which an endpoint may read
	waitReplicas  int     // of the endpoint whose clients ask with WAIT for so many replicas, behind each batch
	constantReply bool    // of the endpoint that knows no data: every GET is answered with the value of key 0
}

// mixedCommands is a class' command when one in ten is a transaction and one in ten a
// blocking command, which no connection shared by many can simply pass on.
const mixedCommands = "mixed"

func getClass(name, title string, size, conns, pipeline int) class {
	return class{name: name, title: title, command: "GET", valueSize: size, conns: conns, pipeline: pipeline}
}

// smallValueSize is the size, in bytes, of the classes that are about commands
// rather than about bytes.
const smallValueSize = 64

// classes in the order in which they run.
var classes = []class{
	getClass("c1", "GET 64 B, 1 connection", smallValueSize, 1, 1),
	getClass("c50", "GET 64 B, 50 connections", smallValueSize, 50, 1),
	getClass("c500", "GET 64 B, 500 connections", smallValueSize, 500, 1),
	getClass("p16", "GET 64 B, 50 connections, pipeline 16", smallValueSize, 50, 16),
	getClass("p100", "GET 64 B, 50 connections, pipeline 100", smallValueSize, 50, 100),
	{name: "set", title: "SET 64 B, 50 connections", command: "SET", valueSize: smallValueSize, conns: 50, pipeline: 1},
	getClass("1k", "GET 1 KiB, 50 connections", 1<<10, 50, 1),
	getClass("16k", "GET 16 KiB, 50 connections", 16<<10, 50, 1),
	getClass("64k", "GET 64 KiB, 20 connections", 64<<10, 20, 1),
	getClass("256k", "GET 256 KiB, 10 connections", 256<<10, 10, 1),
	getClass("1m", "GET 1 MiB, 10 connections", 1<<20, 10, 1),
	{name: "open", title: "GET 64 B, open loop, 10 000/s over 50 connections (Poisson, latency from the due time)",
		command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, rate: 10_000},
	{name: "mix", title: "50 connections: 80 % GET 64 B, 10 % MULTI GET EXEC in one write (counted as one command), 10 % BLMOVE of a list that is never empty",
		command: mixedCommands, valueSize: smallValueSize, conns: 50, pipeline: 1},
	{name: "goredis", title: "a program with go-redis as it comes: GET 64 B from 50 goroutines", command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, useGoRedis: true},
	{name: "short", title: "connect, GET 64 B, close: 50 connections at a time", command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, shortLived: true},
	idleClass("idle5k", 5_000),
	idleClass("idle15k", 15_000),
	withReplicaReads(getClass("r50", "", smallValueSize, 50, 1), 0),
	withReplicaReads(getClass("r50w1", "", smallValueSize, 50, 1), 1),
	withReplicaReads(getClass("r50w", "", smallValueSize, 50, 1), 10),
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
}

func withReplicaReads(c class, writes int) class {
	c.withReplicas, c.writePercent = true, writes
	c.title = fmt.Sprintf("GET 64 B and %d %% SET, %d connections, pipeline %d, two replicas", writes, c.conns, c.pipeline)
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
	return class{name: name, title: fmt.Sprintf("%d idle connections, then 50 busy ones on top (GET 64 B)", idle),
		command: "GET", valueSize: smallValueSize, conns: 50, pipeline: 1, idleConns: idle}
}

// selectClasses picks those that a comma list names; an empty list picks all.
func selectClasses(list string) ([]class, error) {
	if list == "" {
		return classes, nil
	}
	var selected []class
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(classes, func(c class) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no class %q; there are %s", name, classNames())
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
