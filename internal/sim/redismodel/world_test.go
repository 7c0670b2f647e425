package redismodel

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
)

// closed stands for the end of a connection in place of a frame.
const closed = "(closed)"

// world is a set of real or modelled nodes. Node 0 starts as the master of the others.
type world interface {
	dial(node int) wire
	addr(node int) string
	silentAddr() string // nothing there ever replies
	setUser(node int, name string, passwords ...string)
	slowDownLoading(node int) // so that it does not end during the test
	save(node int)
	kill(node int)
	start(node int, d Data)
	freeze(node int)
	thaw(node int)
	pause() // between two polls
}

// wire is a client connection.
type wire interface {
	send(data string)
	closeWrite()
	next() string // waits for a frame, or returns closed
}

func do(c wire, args ...string) string {
	c.send(respclient.Request(args...))
	return c.next()
}

type realWorld struct {
	t      *testing.T
	nodes  []*redistest.Node
	silent net.Listener
}

func newRealWorld(t *testing.T, version, server string, nodes int) *realWorld {
	c := startReal(t, version, redistest.Options{Server: server, Replicas: nodes - 1})
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	w := &realWorld{t, c.Nodes, silent}
	w.check(err)
	t.Cleanup(func() { silent.Close() })
	return w
}

func (w *realWorld) check(err error) {
	if w.t.Helper(); err != nil {
		w.t.Fatal(err)
	}
}

func (w *realWorld) admin(node int, args ...any) {
	_, err := w.nodes[node].Do(w.t.Context(), args...)
	w.check(err)
}

func (w *realWorld) addr(node int) string { return w.nodes[node].Addr }
func (w *realWorld) silentAddr() string   { return w.silent.Addr().String() }
func (w *realWorld) save(node int)        { w.admin(node, "SAVE") }
func (w *realWorld) kill(node int)        { w.nodes[node].Kill() }
func (w *realWorld) freeze(node int)      { w.check(w.nodes[node].Freeze()) }
func (w *realWorld) thaw(node int)        { w.check(w.nodes[node].Thaw()) }
func (w *realWorld) pause()               { time.Sleep(10 * time.Millisecond) }

func (w *realWorld) slowDownLoading(node int) {
	w.admin(node, "CONFIG", "SET", "key-load-delay", "50000", "loading-process-events-interval-bytes", "1024")
}

func (w *realWorld) start(node int, d Data) {
	w.check(w.nodes[node].Restart(w.t.Context(), choose(d == Empty, redistest.WipeData, redistest.KeepData)))
}

func (w *realWorld) setUser(node int, name string, passwords ...string) {
	args := []any{"ACL", "SETUSER", name, "on", "~*", "&*", "+@all", "nopass"}
	for _, p := range passwords {
		args = append(args, ">"+p)
	}
	w.admin(node, args...)
}

func (w *realWorld) dial(node int) wire {
	c, err := respclient.Dial(w.addr(node), patience)
	w.check(err)
	w.t.Cleanup(func() { c.Close() })
	return realWire{c}
}

type realWire struct{ *respclient.Conn }

// A write fails only on a closed connection, which next reports.
func (c realWire) send(data string) { _ = c.SendRaw(data) }
func (c realWire) closeWrite()      { _ = c.CloseWrite() }

func (c realWire) next() string {
	frame, err := c.Frame()
	if err != nil {
		return choose(errors.Is(err, os.ErrDeadlineExceeded), "(no reply)", closed)
	}
	return frame
}

type modelWorld struct {
	t      *testing.T
	net    *simnet.Net
	client *simnet.Host
	nodes  []*Node
}

// withModel calls test when the replicas are in sync.
func withModel(t *testing.T, opts Options, nodes int, test func(*modelWorld)) {
	simnet.Run(t, simnet.Options{Seed: 1}, func(net *simnet.Net) {
		w := &modelWorld{t: t, net: net, client: net.AddHost("client", "10.0.1.1")}
		cluster := NewCluster(net, opts)
		for i := range nodes {
			n := cluster.AddNode(net.AddHost(fmt.Sprint("redis-", i), fmt.Sprint("10.0.0.", i+1)))
			if w.nodes = append(w.nodes, n); i > 0 {
				n.ReplicaOf(w.addr(0))
				n.Kill() // the real ones start as replicas
				n.Start(Empty)
				w.await("the first sync", n.LinkUp)
			}
		}
		test(w)
	})
}

func (w *modelWorld) await(what string, done func() bool) {
	if !w.net.Await(2*patience, done) {
		w.t.Errorf("timed out waiting for %s", what)
	}
}

func (w *modelWorld) addr(node int) string   { return w.nodes[node].Addr() }
func (w *modelWorld) silentAddr() string     { return "10.0.2.1:6379" }
func (w *modelWorld) save(node int)          { w.nodes[node].Save() }
func (w *modelWorld) kill(node int)          { w.nodes[node].Kill() }
func (w *modelWorld) start(node int, d Data) { w.nodes[node].Start(d) }
func (w *modelWorld) freeze(node int)        { w.nodes[node].Freeze() }
func (w *modelWorld) thaw(node int)          { w.nodes[node].Thaw() }
func (w *modelWorld) pause()                 { w.net.Sleep(10 * time.Millisecond) }

func (w *modelWorld) slowDownLoading(node int) { w.nodes[node].cluster.opts.LoadTime = time.Hour }

func (w *modelWorld) setUser(node int, name string, passwords ...string) {
	w.nodes[node].SetUser(name, passwords...)
}

func (w *modelWorld) dial(node int) wire {
	c := &modelWire{world: w}
	w.client.Connect(w.addr(node), func(s *simnet.Socket, _ error) { c.socket = s })
	w.await("a connection", func() bool { return c.socket != nil })
	return c
}

type modelWire struct {
	world  *modelWorld
	socket *simnet.Socket
	framer respclient.Framer
	in     []byte
}

func (c *modelWire) send(data string) {
	rest := []byte(data)
	c.world.await("room to send", func() bool {
		size, _ := c.socket.Write(rest)
		rest = rest[size:]
		return size == 0 && c.socket.Unacked() == 0 || len(rest) == 0
	})
}

func (c *modelWire) closeWrite() { c.socket.CloseWrite() }

// poll returns a frame that has arrived, closed or "".
func (c *modelWire) poll() string {
	var ended bool
	c.in, ended = c.socket.ReadAll(c.in)
	frame, ok, err := c.framer.Cut(&c.in)
	if err != nil {
		c.world.t.Error(err)
	}
	return choose(!ok && ended || err != nil, closed, frame)
}

func (c *modelWire) next() (frame string) {
	c.world.await("a reply", func() bool {
		frame = c.poll()
		return frame != ""
	})
	return frame
}

// requests encodes commands whose arguments are separated by spaces. It replaces the names of the
// scripts with their bodies or hashes.
func requests(commands ...string) (data string) {
	for _, command := range commands {
		args := strings.Fields(command)
		for i, arg := range args {
			if body, ok := scriptsByName[strings.TrimSuffix(arg, ".sha")]; ok {
				arg = choose(strings.HasSuffix(arg, ".sha"), SHA(body), body)
			}
			args[i] = strings.ReplaceAll(arg, "␣", " ")
		}
		data += respclient.Request(args...)
	}
	return data
}

var scriptsByName = map[string]string{"$get": ScriptGet, "$set": ScriptSet, "$set2": ScriptSet + "\n--2",
	"$fail": ScriptSetThenFail, "$slow": ScriptSlowSet, "$error": "return redis.error_reply('WRONGPASS no such user')"}
