package node

import (
	"errors"
	"os"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// A real server reports its role, returns one result per command of a transaction, and reports why
// a transaction failed.
func TestConnRunsCommandsOnRealServer(t *testing.T) {
	c := redistest.New(t, redistest.Options{Password: "secret"})
	err := plaintextServers().WithConn(t.Context(), c.Nodes[0].Addr, config.Login{Password: "secret"}, testTimeout, func(c *Conn) error {
		if role := c.Greeting.Role(); role != "master" {
			t.Errorf("role = %s, want master", role)
		}
		if name, err := c.Do("CLIENT", "GETNAME"); string(name) != "$12\r\nholdfast-own\r\n" {
			t.Errorf("CLIENT GETNAME = %q, %v; want holdfast-own", name, err)
		}
		replies, err := c.Transact([]string{"SET", "k", "v"}, []string{"MGET", "k"})
		if err != nil {
			return err
		}
		if got, err := replies[1].Strings(); err != nil || len(got) != 1 || got[0] != "v" {
			t.Errorf("MGET = %q, %v; want v", got, err)
		}
		if _, err := c.Transact([]string{"SET", "k", "w"}, []string{"GET"}); !Refused(err) {
			t.Errorf("transaction with an invalid command = %v, want a Refusal", err)
		}
		info := make(map[string]string)
		reply, err := c.Do("INFO", "replication")
		if err = errors.Join(err, reply.Info(info)); info["role"] != "master" {
			t.Errorf("INFO = %q, want role master", info)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	for _, l := range []config.Login{{}, {Password: "wrong"}} {
		if _, err := plaintextServers().Connect(t.Context(), c.Nodes[0].Addr, l, testTimeout); !Refused(err) {
			t.Errorf("login %q = %v, want a Refusal", l.Username, err)
		}
	}
}

// Login falls back to AUTH on servers that do not support HELLO.
func TestLoginFallsBackToAuthWithoutHello(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
	n.RequireAuth("", "secret")
	err := plaintextServers().WithConn(t.Context(), n.Addr(), config.Login{Password: "secret"}, testTimeout, func(c *Conn) error {
		if c.Greeting.Role() != "" {
			t.Errorf("Greeting = %q, want none", c.Greeting)
		}
		_, err := c.Do("PING")
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// Await can be retried after a timeout without losing a partial reply.
func TestAwaitResumesAfterTimeout(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	more := make(chan struct{})
	n.Handle("PING", func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("$5\r\nhe"))
		_ = c.Flush()
		<-more
		c.WriteRaw([]byte("llo\r\n"))
	})
	err := plaintextServers().WithConn(t.Context(), n.Addr(), config.Login{}, testTimeout, func(c *Conn) error {
		if err := c.Send([]string{"PING"}); err != nil {
			return err
		}
		for len(c.in) == 0 { // the first half may be delayed on a busy machine
			if _, err := c.Await(10 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("Await with a partial reply = %v, want a timeout", err)
			}
		}
		close(more)
		reply, err := c.Await(testTimeout)
		if string(reply) != "$5\r\nhello\r\n" {
			t.Errorf("reply = %q, want hello", reply)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
