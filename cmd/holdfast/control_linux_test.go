package main

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/internal/testkit/lan"
	"holdfast/internal/testkit/rig"
)

// runOn runs a holdfast command line on host.
func runOn(t *testing.T, host *lan.Host, args ...string) (code int, output string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), runMainEnvVar+"=1")
	err := host.InNamespace(func() error {
		out, err := cmd.CombinedOutput()
		output = string(out)
		return err
	})
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), output
}

func TestControlRequestsWorkOnlyOnTheSameMachine(t *testing.T) {
	network := lan.New(t, 1)
	machine := network.Nodes[0]
	const secondary = "10.78.0.222"
	if err := machine.RunIP("address add " + secondary + "/24 dev " + lan.Interface); err != nil {
		t.Fatal(err)
	}
	v4, v6 := machine.Addr.String(), machine.Addr6.String()
	for i, c := range []struct{ listen, connect string }{{v4, v4}, {v6, v6}, {secondary, secondary}, {"0.0.0.0", v4}} {
		t.Run(c.listen, func(t *testing.T) {
			port := fmt.Sprint(9200 + i)
			address := net.JoinHostPort(c.connect, port)
			file := writeTempFile(t, strings.Replace(validConfig, `health: {address: "127.0.0.1:0"}`, "health: {address: '"+net.JoinHostPort(c.listen, port)+"'}", 1))
			log := newLogBuffer()
			rig.New(t, rig.Options{Binary: os.Args[0], Env: []string{runMainEnvVar + "=1"}, ConfigFile: file, HealthAddr: address, Host: machine.Host, Log: log})
			log.await(t, "serving probes")
			// Each command reaches its action, which fails: there is no client, Sentinel, vip or file.
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
			for _, command := range [][2]string{
				{"clients --kill 7", "no client has the ID"}, {"switchover --dry-run", "switchover failed"}, {"yield nonsense", "vip"}, {"reload", "reload failed"},
			} {
				args := append(strings.Fields(command[0]), "-a", address)
				if code, out := runOn(t, network.Client, args...); code != exitFailure || !strings.Contains(out, "HTTP 403") || !strings.Contains(out, "on the machine where holdfast runs") {
					t.Errorf("%s from another machine: exit code %d: %s", command[0], code, out)
				}
				if _, out := runOn(t, machine, args...); !strings.Contains(out, command[1]) || strings.Contains(out, "HTTP 403") {
					t.Errorf("%s: %s", command[0], out)
				}
			}
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/reload", nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Host = "localhost"
			resp, err := (&http.Transport{DialContext: network.Client.DialContext, DisableKeepAlives: true}).RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != http.StatusForbidden {
				t.Errorf("request for localhost from another machine: %s", resp.Status)
			}
		})
	}
}
