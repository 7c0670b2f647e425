package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/testkit/suite"
)

// TestMakeInstallProducesWorkingInstallation checks that the files are installed under DESTDIR and refer only to PREFIX, and that
// the installed binary works.
func TestMakeInstallProducesWorkingInstallation(t *testing.T) {
	redistest.RequirePrograms(t, "make")
	suite.NoRepeat(t, suite.Server)
	if testing.Short() {
		t.Skip("builds holdfast")
	}
	staging, built := filepath.Join(t.TempDir(), "with space"), filepath.Join(t.TempDir(), "holdfast")
	install := exec.CommandContext(t.Context(), "make", "-C", "../..", "install", "PROGRAM="+built, "DESTDIR="+staging, "PREFIX=/opt/hf")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if err := os.Remove(built); err != nil {
		t.Fatal(err)
	}
	root := filepath.Join(staging, "opt/hf")
	for file, want := range map[string]string{
		"lib/systemd/system/holdfast.service":                            "\nExecStart=/opt/hf/bin/holdfast run ",
		"share/doc/holdfast/deploy/redis-server.service.d/holdfast.conf": "\nExecStop=+/opt/hf/bin/holdfast ",
		"share/man/man1/holdfast.1":                                      ".TH ",
		"share/bash-completion/completions/holdfast":                     "complete ",
		"share/doc/holdfast/config.example.yaml":                         "\nlisteners:",
	} {
		if text, err := os.ReadFile(filepath.Join(root, file)); !strings.Contains(string(text), want) {
			t.Errorf("%s does not contain %q (%v)", file, want, err)
		}
	}

	cluster := redistest.New(t, redistest.Options{Sentinels: 1})
	var addr string
	if err := rig.FreeAddrs(nil, &addr); err != nil {
		t.Fatal(err)
	}
	h := rig.New(t, rig.Options{
		Binary:  filepath.Join(root, "bin/holdfast"),
		Config:  fmt.Sprintf("sentinel: {addresses: [%q]}\nlisteners: [{address: %q, master: %s}]", cluster.SentinelAddrs()[0], addr, cluster.MasterName()),
		Prepare: func(cmd *exec.Cmd) { cmd.Dir = staging },
	})
	if err := h.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	c, err := respclient.Dial(addr, testTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if r, err := c.Do("SET", "k", "v"); r.Text != "OK" {
		t.Fatalf("SET = %s, %v; want OK", r, err)
	}
	if got, err := cluster.Nodes[0].Do(t.Context(), "GET", "k"); got != "v" {
		t.Errorf("GET on the master = %v, %v; want v", got, err)
	}
}
