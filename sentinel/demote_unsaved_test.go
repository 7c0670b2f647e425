package sentinel

import (
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/sentinel/internal/machine"
)

// If CONFIG REWRITE fails, the node is still demoted, its subscribers are disconnected, and a
// warning is logged.
func TestDemotionWarnsIfConfigRewriteFails(t *testing.T) {
	skipIfShort(t)
	for reason, args := range map[string][]string{
		"without a config file": nil,
		"unknown command":       {"--rename-command", "CONFIG", "hidden"},
		"NOPERM":                {"--user", "default", "on", "nopass", "~*", "&*", "+@all", "-config"},
	} {
		t.Run(reason, func(t *testing.T) {
			newMaster := redistest.New(t, redistest.Options{}).Nodes[0]
			old := startWithoutConfigFile(t, args)
			_, port, _ := strings.Cut(old, ":")
			mustDo(t, newMaster, "REPLICAOF", "127.0.0.1", port)
			eventually(t, "the replica is in sync", func() bool { return strings.Contains(mustDo(t, newMaster, "ROLE"), "connected") })
			mustDo(t, newMaster, "REPLICAOF", "NO", "ONE")
			subscriber, err := respclient.Dial(old, testTimeout)
			if err != nil {
				t.Fatal(err)
			}
			defer subscriber.Close()
			if _, err := subscriber.Do("SUBSCRIBE", "news"); err != nil {
				t.Fatal(err)
			}

			var log strings.Builder
			conf, fo := defaultConfig(nil)
			conf.Timeout = config.Duration(testTimeout)
			tracker := New(conf, fo, map[string]config.Login{"mymaster": {}}, config.ClientTLS{}, zerolog.New(&log)).Tracker("mymaster")
			out := tracker.demote(t.Context(), machine.Demotion{OldMaster: old, NewMaster: newMaster.Addr, AnnouncedMaster: newMaster.Addr, RunID: tracker.probe(t.Context(), old).RunID})
			if after := tracker.probe(t.Context(), old); !out.Demoted || out.Err != nil || after.Status != machine.StatusReplica {
				t.Fatalf("demote = %+v, then probe = %s; want a demoted replica", out, after.Reason)
			}
			if !strings.Contains(log.String(), "is not saved") || !strings.Contains(log.String(), reason) {
				t.Fatalf("log = %q, want a warning that the demotion is not saved", &log)
			}
			if _, err := subscriber.Do("PING"); err == nil {
				t.Error("the subscriber is still connected")
			}
		})
	}
}

// startWithoutConfigFile starts a master that is configured only by arguments, and returns its
// address.
func startWithoutConfigFile(t *testing.T, args []string) string {
	server, err := redistest.FindServer("")
	if err != nil {
		t.Fatal(err)
	}
	port, err := redistest.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	addr := "127.0.0.1:" + strconv.Itoa(port)
	cmd := exec.Command(server, append([]string{"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--save", "", "--repl-diskless-sync", "no"}, args...)...)
	cmd.Dir = t.TempDir()
	process, err := (*redistest.Host)(nil).Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(process.Kill)
	p := prober{nodes: testServers(), timeout: testTimeout}
	eventually(t, "the server replies as master", func() bool { return p.probe(t.Context(), addr).Status == machine.StatusMaster })
	return addr
}
