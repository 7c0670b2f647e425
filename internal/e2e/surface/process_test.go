package surface

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

func freeAddress(t *testing.T) (address string) {
	t.Helper()
	must(t, rig.FreeAddrs(nil, &address))
	return address
}

// minimalConfig returns a configuration with one Sentinel and one listener. timeout is
// sentinel.timeout, which also limits how long doctor waits for a master.
func minimalConfig(t *testing.T, sentinel, timeout string) string {
	return fmt.Sprintf("sentinel: {addresses: [%q], timeout: %s}\nlisteners: [{address: %q, master: mymaster}]\n", sentinel, timeout, freeAddress(t))
}

func awaitHTTP(t *testing.T, p *rig.Process, address string) {
	t.Helper()
	must(t, p.Await(t.Context(), func() error {
		_, _, err := rig.Get(t.Context(), nil, "http://"+address+"/healthz")
		return err
	}))
}

// listExits lists the exit codes of commands in a named situation, which the extra arguments set
// up. It skips commands that the tree does not have.
func listExits(t *testing.T, f facts, bin binary, situation string, extra []string, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if args := strings.Fields(command); f["command "+args[0]] {
			code, stdout := bin.run(t, append(args, extra...)...)
			f.add("exit %s (%s): %d", command, situation, code)
			listJSON(f, command, stdout)
		}
	}
}

// listOfflineExits lists the exit codes that need no server.
func listOfflineExits(t *testing.T, f facts, bin binary) {
	for _, args := range []string{"", "help", "-h", "--help", "nonsense"} {
		code, _ := bin.run(t, strings.Fields(args)...)
		f.add("exit %s: %d", strings.TrimSpace("holdfast "+args), code)
	}
	if code, _ := bin.run(t, "--version"); code == 0 {
		f.add("command --version")
	}
	listExits(t, f, bin, "no configuration", nil, "version", "man", "completion bash", "completion zsh", "completion fish",
		"completion nonsense", "run", "check", "doctor", "switchover", "status -nonsense", "status nonsense")

	file := func(content string) string {
		path := filepath.Join(t.TempDir(), "holdfast.yaml")
		must(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	valid := file(minimalConfig(t, bin.unusedAddr, "100ms"))
	listExits(t, f, bin, "valid file", []string{"-c", valid}, "check", "check -print")
	listExits(t, f, bin, "invalid file", []string{"-c", file("nonsense: 1")}, "check", "run", "doctor", "status")
	listExits(t, f, bin, "missing file", []string{"-c", valid + ".missing"}, "check", "run")
	if code, _ := bin.run(t, "check", valid); code == 0 {
		f.add("command check FILE")
	}
	listExits(t, f, bin, "nothing listens", []string{"-a", bin.unusedAddr},
		"status", "ready", "health", "clients", "slowlog", "reload", "yield", "switchover mymaster")
}

// listUnreadyExits lists the exit codes for a holdfast that reaches no Sentinel.
func listUnreadyExits(t *testing.T, f facts, bin binary) {
	h := rig.New(t, rig.Options{Binary: bin.path, Config: minimalConfig(t, bin.unusedAddr, "100ms")})
	awaitHTTP(t, h.Process, h.HealthAddr)
	listExits(t, f, bin, "no Sentinel", []string{"-c", h.ConfigFile}, "status", "ready", "health", "doctor -json", "switchover mymaster")
	listSignalExit(t, f, h, "INT", syscall.SIGINT)
}

// listServing lists what a holdfast shows while it serves a master with one replica and one Sentinel.
func listServing(t *testing.T, f facts, src *source, bin binary) {
	cluster := redistest.New(t, redistest.Options{Replicas: 1, Sentinels: 1, DownAfter: rig.Timeout})
	h := rig.New(t, rig.Options{Binary: bin.path, Config: minimalConfig(t, cluster.Sentinels[0].Addr, "10s")})
	must(t, h.AwaitReady(t.Context()))
	listHTTP(t, f, src, h.HealthAddr)
	listParameters(t, f, h.HealthAddr)
	listExits(t, f, bin, "serving", []string{"-c", h.ConfigFile}, "status", "ready", "health", "clients", "slowlog", "doctor -json",
		"clients -kill 999", "yield nonsense", "switchover nonsense", "reload")
	must(t, os.WriteFile(h.ConfigFile, []byte("nonsense: 1"), 0o600))
	listExits(t, f, bin, "file has become invalid", []string{"-a", h.HealthAddr}, "reload")
	listSignalExit(t, f, h, "TERM", syscall.SIGTERM)
}

func listSignalExit(t *testing.T, f facts, h *rig.Holdfast, name string, signal syscall.Signal) {
	must(t, h.Signal(signal))
	must(t, h.Await(t.Context(), func() error {
		if h.Alive() {
			return fmt.Errorf("still running after %s", name)
		}
		return nil
	}))
	outcome := "0"
	if err := h.Wait(); err != nil {
		outcome = err.Error()
	}
	f.add("exit run (%s): %s", name, outcome)
}

// listPopulatedSnapshots lists the health server's output when every field of its snapshots is set.
func listPopulatedSnapshots(t *testing.T, f facts, src *source, bin binary, probe string) {
	address := freeAddress(t)
	server, err := rig.StartProcess(nil, exec.Command(probe, "serve", address))
	must(t, err)
	defer func() {
		if server.Kill(); t.Failed() {
			t.Log("log of the probe:\n", server.Log())
		}
	}()
	awaitHTTP(t, server, address)
	listHTTP(t, f, src, address)

	for command, path := range map[string]string{"status": "/status", "clients": "/clients", "slowlog": "/slowlog"} {
		_, body, err := rig.Get(t.Context(), nil, "http://"+address+path)
		must(t, err)
		_, stdout := bin.run(t, command, "-json", "-a", address)
		served, printed := facts{}, facts{}
		listJSON(served, path, body)
		listJSON(printed, path, stdout)
		if len(served) > 0 && len(printed.missing(served.sorted())) == 0 {
			f.add("json %s -json prints the fields of %s", command, path)
		}
	}
}
