package postponed

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/node"
	"holdfast/proxy/command"
)

const patience = 20 * time.Second

// server is a real node, with a connection for the test's own commands.
type server struct {
	t    *testing.T
	addr string
	conn *node.Conn
	*Node
}

func startServer(t *testing.T) *server {
	s := &server{t: t, addr: redistest.New(t, redistest.Options{}).Nodes[0].Addr}
	s.conn = s.dial()
	info := map[string]string{}
	s.check(s.do("INFO server").Info(info))
	var err error
	s.Node, err = Verify(s.conn, info["run_id"], command.ParseTable(s.do("COMMAND")))
	s.check(err)
	return s
}

func (s *server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) dial() *node.Conn {
	conn, err := node.Servers{Dial: (&net.Dialer{}).DialContext}.Connect(s.t.Context(), s.addr, config.Login{}, patience)
	s.check(err)
	s.t.Cleanup(conn.Close)
	return conn
}

func (s *server) do(words string) node.Reply {
	reply, err := s.conn.Do(strings.Fields(words)...)
	s.check(err)
	return reply
}

// block sends commands on a new connection, and returns its id once it has the flag b.
func (s *server) block(commands ...string) (id uint64) {
	conn := s.dial()
	reply, err := conn.Do("CLIENT", "ID")
	s.check(err)
	_, err = fmt.Sscanf(string(reply), ":%d", &id)
	s.check(err)
	for _, words := range commands {
		s.check(conn.Send(strings.Fields(words)))
	}
	for deadline := time.Now().Add(patience); !strings.Contains(string(s.do(fmt.Sprint("CLIENT LIST ID ", id))), "flags=b"); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("%q does not block", commands)
		}
	}
	return id
}

func (s *server) expect(f func([]uint64) ([]uint64, error), ids []uint64, want ...uint64) {
	s.t.Helper()
	if got, err := f(ids); err != nil || !slices.Equal(got, want) {
		s.t.Errorf("of the clients %v, got %v and error %v, want %v", ids, got, err, want)
	}
}

func TestOnlyPostponedClientsCount(t *testing.T) {
	s := startServer(t)
	s.do("SETRANGE large 33000000 x")
	popping, waiting := s.block("BLPOP q 0"), s.block("WAIT 1 0")
	s.do("CLIENT PAUSE 600000 WRITE")
	paused, unwritten := s.block("INCR n"), s.block("GET large", "INCR n")
	ids := []uint64{popping, waiting, paused, unwritten, 1 << 40}
	s.expect(s.List, ids, paused)
	s.expect(s.Kill, ids, paused)
	s.do("CLIENT UNPAUSE")
	if reply := s.do("EXISTS n"); string(reply) != ":0\r\n" {
		t.Error("the write of a killed client was executed")
	}
}

func TestPauseEndsBetweenListAndKill(t *testing.T) {
	s := startServer(t)
	s.do("CLIENT PAUSE 600000 WRITE")
	ids := []uint64{s.block("INCR n")}
	s.expect(s.List, ids, ids...)
	s.do("CLIENT UNPAUSE")
	s.expect(s.Kill, ids)
}

// These commands can have the flag b after they have changed something.
func TestCommandsThatBlockDoNotCount(t *testing.T) {
	s := startServer(t)
	for name, want := range map[string]bool{"set": true, "evalsha": true, "fcall": true, "function|load": true,
		"flushall": false, "flushdb": false, "blmove": false, "xreadgroup": false, "shutdown": false, "json.set": false, "NULL": false, "": false} {
		if got := (client{"flags": "b", "obl": "0", "oll": "0", "omem": "0", "cmd": name}).isPostponed(s.table); got != want {
			t.Errorf("isPostponed with cmd=%s is %t, want %t", name, got, want)
		}
	}
}

func TestVerifyRejectsAnotherProcess(t *testing.T) {
	s := startServer(t)
	if _, err := Verify(s.conn, strings.Repeat("0", 40), s.table); err == nil {
		t.Error("Verify accepted a node with another run id")
	}
}
