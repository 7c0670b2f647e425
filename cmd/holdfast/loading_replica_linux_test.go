package main

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// A master lists a replica as online while it still loads its full copy.
func TestLoadingReplicaDoesNotCountAsLinked(t *testing.T) {
	suite.Slow(t)
	for _, diskless := range []string{"yes", "no"} {
		t.Run("repl-diskless-sync "+diskless, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: time.Minute, Args: []string{
				"--enable-debug-command", "yes", "--rdbcompression", "no", "--loading-process-events-interval-bytes", "1024"}})
			master, replica := c.Nodes[0], c.Nodes[1]
			do := func(n *redistest.Node, args ...any) {
				t.Helper()
				if _, err := n.Do(t.Context(), args...); err != nil {
					t.Fatal(err)
				}
			}
			p := newProcess(t, c, "")
			p.editConfig(t, func(text string) string {
				return strings.Replace(text, "listeners: [{", "listeners: [{acknowledge: 1, acknowledge_timeout: 100ms, ", 1)
			})
			p.start(t, nil)
			awaitWrite := func(want string) {
				t.Helper()
				conn := p.dial(t).Conn
				if err := rig.Poll(t.Context(), 20*time.Millisecond, func() error {
					if reply := replyOrError(conn, "SET", "k", "v"); !strings.HasPrefix(reply, want) {
						return fmt.Errorf("SET: got %q, want %q", reply, want)
					}
					return nil
				}); err != nil {
					t.Fatal(err)
				}
			}
			linked := []string{`  linked  `, `replica, linked`, `"link_up": true`, `"attached_replicas": 1`, `^holdfast_replica_linked.* 1$`}
			loading := []string{`  is flushing its old data or loading a full copy  `, `replica, is flushing`, `"loading": true`, `\[replica-syncing`, `wait until the replicas have loaded`}
			p.awaitOutputs(t, linked, loading)

			do(master, "CONFIG", "SET", "repl-diskless-sync", diskless)
			do(master, "DEBUG", "POPULATE", "2000", "key", "1024")
			do(replica, "CONFIG", "SET", "key-load-delay", "100000")
			host, port, _ := net.SplitHostPort(master.Addr)
			do(replica, "REPLICAOF", "NO", "ONE")
			do(replica, "REPLICAOF", host, port)
			p.awaitOutputs(t, loading, append(linked, `^holdfast_replica_lag_bytes`))
			awaitWrite("-NOREPLICAS")

			do(replica, "CONFIG", "SET", "key-load-delay", "0")
			p.awaitOutputs(t, linked, loading)
			awaitWrite("+OK")
		})
	}
}
