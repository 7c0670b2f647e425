package proxy

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestBackupWithRedisCLI(t *testing.T) {
	value := strings.Repeat("value", 1<<20)
	for _, diskless := range []string{"yes", "no"} {
		t.Run("diskless "+diskless, func(t *testing.T) {
			node := startRedis(t, "--repl-diskless-sync", diskless, "--repl-diskless-sync-delay", "0", "--rdbcompression", "no")
			env := newTestEnv(t, node.Addr, withListenerPassword)
			env.doOnNode(node, "SET", "k", value)
			env.doOnNode(node, "FUNCTION", "LOAD", "#!lua name=mylib\nredis.register_function('f', function() return 1 end)")
			for option, hasKeys := range map[string]bool{"--rdb": true, "--functions-rdb": false} {
				file := filepath.Join(t.TempDir(), "dump.rdb")
				runRedisTool(t, "", "redis-cli", "-p", env.port(), "-a", "secret", option, file)
				dump, err := os.ReadFile(file)
				must(t, err)
				const opcodeEOF, checksumSize = 0xff, 8
				if !strings.Contains(string(dump), "mylib") || strings.Contains(string(dump), value) != hasKeys || dump[len(dump)-checksumSize-1] != opcodeEOF {
					t.Errorf("%s: wrong snapshot of %d bytes", option, len(dump))
				}
			}
		})
	}
}

func TestBackupHasClientsRightsAndEndsWithSnapshot(t *testing.T) {
	node := startRedis(t, strings.Fields("--user app on >pw ~* +@all -@admin --user backup on >pw +sync")...)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpect(ok, "AUTH", "app", "pw")
	c.doExpectPrefix("-NOPERM ", "REPLCONF", "rdb-only", "1")
	c.doExpectPrefix("-NOPERM ", "SYNC")
	for _, refused := range []string{"PSYNC ? -1", "REPLCONF rdb-only 0", "REPLCONF capa eof ack 1", "REPLCONF listening-port 1"} {
		c.doExpectPrefix("-ERR replication commands", strings.Fields(refused)...)
	}

	// Without rdb-only, the node would go on to send its writes.
	c.doExpect(ok, "AUTH", "backup", "pw")
	c.doExpectPrefix("-NOPERM ", "REPLCONF", "rdb-only", "1")
	c.send(encodePipeline("SYNC", "REPLCONF ACK 1", "PING"))
	reply, err := io.ReadAll(c)
	must(t, err)
	if header, dump, _ := strings.Cut(strings.TrimLeft(string(reply), "\n"), "\r\n"); header != "$"+strconv.Itoa(len(dump)) {
		t.Errorf("received %q, want only a snapshot", reply)
	}
}

func TestBackupEndsWithClientOrMaster(t *testing.T) {
	one, two := startRedis(t, "--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "1000"), startRedis(t)
	env := newTestEnv(t, one.Addr)
	awaitBackups := func(count string) {
		eventually(t, count+" backups", func() bool {
			info, _ := one.Info(env.ctx, "replication")
			return info["connected_slaves"] == count
		})
	}
	leaving, c := env.dial(), env.dial()
	for _, c := range []*client{leaving, c} {
		c.send(encodePipeline("REPLCONF capa eof", "REPLCONF rdb-only 1", "SYNC"))
		c.expect(ok, ok)
	}
	awaitBackups("2")
	leaving.close()
	awaitBackups("1")

	ctx, cancel := context.WithTimeout(env.ctx, testTimeout)
	defer cancel()
	must(t, env.proxy.WaitIdle(ctx, masterName)) // a backup must not prevent a switchover
	env.switchMaster(two.Addr)
	if rest, err := io.ReadAll(c); err != nil || strings.Trim(string(rest), "\n") != "" {
		t.Errorf("received %q, %v; want a close", rest, err)
	}
}
