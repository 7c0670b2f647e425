package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// pingFrom sends PING to n on a new connection from the given host.
func pingFrom(ctx context.Context, from *Host, n *Node) error {
	_, err := (&Node{Name: n.Name, Addr: n.Addr, Host: from}).Do(ctx, "PING")
	return err
}

func TestPartitionDropsSilentlyAndHeals(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{Replicas: 1, Namespaces: true})
	defer c.Stop()
	a, b, endpoint := c.Nodes[0], c.Nodes[1], c.Endpoint()
	conn, err := endpoint.DialContext(ctx, "tcp", a.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if err := c.Partition([]*Host{endpoint}, Hosts(a)); err != nil {
		t.Fatal(err)
	}
	if err := pingFrom(ctx, endpoint, b); err != nil {
		t.Errorf("partition from one node also affects another: %v", err)
	}
	if err := pingFrom(ctx, b.Host, a); err != nil {
		t.Errorf("nodes cannot reach each other: %v", err)
	}
	shortCtx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	var netErr net.Error
	if err := pingFrom(shortCtx, endpoint, a); !errors.As(err, &netErr) || !netErr.Timeout() {
		t.Errorf("dial across a partition: %v, want a timeout", err)
	}
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		t.Errorf("write across a partition: %v", err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
	reply := make([]byte, 16)
	if _, err := conn.Read(reply); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read across a partition: %v, want a timeout", err)
	}
	if err := c.Heal(); err != nil {
		t.Fatal(err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	if n, err := conn.Read(reply); err != nil || string(reply[:n]) != "+PONG\r\n" {
		t.Errorf("read after Heal = %q, %v, want +PONG", reply[:n], err)
	}
	if err := pingFrom(ctx, endpoint, a); err != nil {
		t.Error(err)
	}
}

// The worst case: the endpoint, the old master and one of three Sentinels are partitioned from the
// rest.
func TestMinorityPartition(t *testing.T) {
	t.Parallel()
	ctx := timeoutContext(t, failoverTestTimeout)
	c := New(t, Options{Replicas: 2, Sentinels: 3, Namespaces: true, DownAfter: 500 * time.Millisecond})
	minority := append(Hosts(c.Nodes[0], c.Sentinels[0]), c.Endpoint())
	if err := c.Partition(minority, nil); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(ctx, func(n *Node) bool { return n != c.Nodes[0] })
	if err != nil {
		t.Fatal(err)
	}
	if addr, err := c.Sentinels[0].masterAddr(ctx, c.MasterName()); err != nil || addr != c.Nodes[0].Addr {
		t.Errorf("partitioned Sentinel reports master %s, %v, want the old master", addr, err)
	}
	if err := pingFrom(ctx, c.Endpoint(), c.Nodes[0]); err != nil {
		t.Errorf("endpoint cannot reach its own side of the partition: %v", err)
	}
	if err := c.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := pingFrom(ctx, c.Endpoint(), master); err != nil {
		t.Error(err)
	}
}

func TestEndpointRunsPrograms(t *testing.T) {
	ctx := timeoutContext(t, 30*time.Second)
	c := New(t, Options{Namespaces: true})
	l, err := c.Endpoint().Listen("tcp", net.JoinHostPort(c.Endpoint().Addr(), "0"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	cli, err := exec.LookPath("redis-cli")
	if err != nil {
		t.Skip(err)
	}
	host, port, _ := net.SplitHostPort(c.Nodes[0].Addr)
	cmd := exec.CommandContext(ctx, cli, "-h", host, "-p", port, "CLIENT", "LIST")
	var out strings.Builder
	cmd.Stdout = &out
	p, err := c.Endpoint().Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Wait(); err != nil {
		t.Error(err)
	}
	var id int
	var addr string
	if _, err := fmt.Sscanf(out.String(), "id=%d addr=%s", &id, &addr); err != nil {
		t.Fatalf("%v in %q", err, out.String())
	}
	if from, _, _ := net.SplitHostPort(addr); from != c.Endpoint().Addr() {
		t.Errorf("client address at the node = %s, want %s", from, c.Endpoint().Addr())
	}
}
