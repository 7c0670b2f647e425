package node

import (
	"errors"
	"os"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// TestConnWithRealServer with a real server: it says who it is, answers a transaction
// command by command, and says why one was not executed.
func TestConnWithRealServer(t *testing.T) {
	c := redistest.New(t, redistest.Options{Password: "secret"})
	err := plaintextServers().Visit(t.Context(), c.Nodes[0].Addr, config.Login{Password: "secret"}, testTimeout, func(c *Conn) error {
		if role := c.Greeting.Role(); role != "master" {
			t.Errorf("says role:%s", role)
		}
		if name, err := c.Ask("CLIENT", "GETNAME"); string(name) != "$12\r\nholdfast-own\r\n" {
			t.Errorf("the node knows it as %q, %v", name, err)
		}
		replies, err := c.Transact([]string{"SET", "k", "v"}, []string{"MGET", "k"})
		if err != nil {
			return err
		}
		if got, err := replies[1].Strings(); err != nil || len(got) != 1 || got[0] != "v" {
			t.Errorf("%q, %v", got, err)
		}
		if _, err := c.Transact([]string{"SET", "k", "w"}, []string{"GET"}); !Refused(err) {
			t.Errorf("half a command: %v", err)
		}
		info := make(map[string]string)
		reply, err := c.Ask("INFO", "replication")
		if err = errors.Join(err, reply.Info(info)); info["role"] != "master" {
			t.Errorf("%q", info)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	for _, l := range []config.Login{{}, {Password: "wrong"}} {
		if _, err := plaintextServers().Connect(t.Context(), c.Nodes[0].Addr, l, testTimeout); !Refused(err) {
			t.Errorf("login %q: %v", l.Username, err)
		}
	}
}

// TestLoginWithoutHello know no HELLO.
func TestLoginWithoutHello(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
	n.Require("", "secret")
	err := plaintextServers().Visit(t.Context(), n.Addr(), config.Login{Password: "secret"}, testTimeout, func(c *Conn) error {
		if c.Greeting.Role() != "" {
			t.Errorf("%q", c.Greeting)
		}
		_, err := c.Ask("PING")
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// TestAwaitResumesAfterTimeout: who has waited in vain may wait again, and nothing is lost of what had come.
func TestAwaitResumesAfterTimeout(t *testing.T) {
	n := redistest.NewScriptedNode(t)
	more := make(chan struct{})
	n.Handle("PING", func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("$5\r\nhe"))
		_ = c.Flush()
		<-more
		c.WriteRaw([]byte("llo\r\n"))
	})
	err := plaintextServers().Visit(t.Context(), n.Addr(), config.Login{}, testTimeout, func(c *Conn) error {
		if err := c.Send([]string{"PING"}); err != nil {
			return err
		}
		for len(c.in) == 0 { // on a busy machine the first half takes longer
			if _, err := c.Await(10 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("half an answer: %v", err)
			}
		}
		close(more)
		reply, err := c.Await(testTimeout)
		if string(reply) != "$5\r\nhello\r\n" {
			t.Errorf("%q", reply)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
