package doctor

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// shells returns the installed ones of bash, zsh and fish. "make deps" installs all.
func shells() []string {
	return slices.DeleteFunc([]string{"bash", "zsh", "fish"}, func(name string) bool {
		_, err := exec.LookPath(name)
		return err != nil && name != "bash"
	})
}

// runInShell runs command as if it were pasted into shell, and the operator then typed input.
func runInShell(t *testing.T, shell, command, input string, env ...string) (string, error) {
	sh := exec.CommandContext(t.Context(), shell, "-c", command)
	if shell == "fish" {
		sh.Args = slices.Insert(sh.Args, 1, "--no-config")
	}
	sh.Dir, sh.Stdin = t.TempDir(), strings.NewReader(input)
	sh.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + sh.Dir}, env...)
	out, err := sh.CombinedOutput()
	return string(out), err
}

// findTrouble returns the first trouble with this ID.
func findTrouble(t *testing.T, troubles []Trouble, id ID) Trouble {
	t.Helper()
	i := slices.IndexFunc(troubles, func(t Trouble) bool { return t.ID == id })
	if i < 0 {
		t.Fatalf("no %s trouble in:\n%s", id, Format(troubles))
	}
	return troubles[i]
}

// expectArgs runs the suggested command of trouble id in each shell, and checks that redis-cli
// would receive the arguments in want.
func expectArgs(t *testing.T, troubles []Trouble, id ID, want string) {
	t.Helper()
	dir, command := t.TempDir(), findTrouble(t, troubles, id).Command
	if err := os.WriteFile(filepath.Join(dir, "redis-cli"), []byte("#!/bin/sh\nprintf '<%s>' \"$@\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, shell := range shells() {
		if got, err := runInShell(t, shell, command, "password\n", "PATH="+dir+":"+os.Getenv("PATH")); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %s\ngot  %s (%v)\nwant %s", shell, command, got, err, want)
		}
	}
}

// Unquoted, +sentinel|ckquorum is a shell pipeline, which would grant the user all of +sentinel.
func TestACLCommandIsShellQuoted(t *testing.T) {
	d := deploy(t, redistest.Options{Sentinels: 1})
	d.do(d.Sentinels, "ACL", "SETUSER", "r&d", "on", ">secret")
	d.cfg.Sentinel.Login = config.Login{Username: "r&d", Password: "secret"}
	d.cfg.Sentinel.Timeout = config.Duration(time.Minute)
	l := &troubleList{}
	checkSentinelCommands(t.Context(), l, d.cfg, sentinel.Stats{Sentinels: []sentinel.SentinelStats{{Address: d.Sentinels[0].Addr, Connected: true}}}, "mymaster")
	expectArgs(t, l.troubles, "rights-missing", "<SETUSER><r&d><+info><+sentinel|myid>")
}

// Any master name, address or user must reach the command as a single shell argument.
func TestNamesAreShellQuoted(t *testing.T) {
	suite.Slow(t)
	for _, name := range []string{"plain", "a b", "a;echo b", "$(echo a)", "`echo a`", "a>b", "/*", "~", "#a", `a\'b"`, "{a,b}", "=a", "%s"} {
		for _, user := range []string{"", name} {
			s := healthySnapshot(name)
			s.Config = &config.Config{Sentinel: config.Sentinel{Login: config.Login{Username: user}}}
			s.Sentinel.Sentinels[0].Address = name + ":2"
			r := &s.Sentinel.Sentinels[0].Masters[0]
			r.Address, r.Quorum = "b:1", 3
			single, step := "<-h><%[1]s><-p><2><SENTINEL><MASTER><%[1]s>", "<-e><-h><%[1]s><-p><2><SENTINEL><SET><%[1]s><quorum><2>"
			if user != "" {
				single, step = strings.Replace(single, "<2>", "<2><--user><%[1]s><--askpass>", 1), strings.Replace(step, "<-e>", "<-e><--user><%[1]s>", 1)
			}
			expectArgs(t, s.Troubles(), "sentinel-disagrees", fmt.Sprintf(single, name))
			expectArgs(t, s.Troubles(), "quorum-differs", fmt.Sprintf(step, name))
		}
	}
}

// Nodes and Sentinels each get their own TLS options and user, and no password is shown.
func TestCommandsFitTLSAndUser(t *testing.T) {
	s := healthySnapshot("m")
	s.Config = &config.Config{
		Redis: config.Redis{Login: config.Login{Username: "unused", Password: "hidden"},
			TLS: config.ClientTLS{Enabled: true, CAFile: "ca.pem", CertFile: "/my certs/a.pem", KeyFile: "/a.key", ServerName: "redis.test"}},
		Sentinel:  config.Sentinel{Login: config.Login{Password: "hidden"}, TLS: config.ClientTLS{Enabled: true}},
		Listeners: []config.Listener{{Master: "m", Redis: config.Login{Username: "app", Password: "hidden"}}},
	}
	s.Nodes = []Node{{Address: "b:1", Master: "m", Unsaved: true, Settings: map[string]string{"replica-read-only": "no"}}}
	s.Sentinel.Masters[0].SightedSentinels = 1
	ca, _ := filepath.Abs("ca.pem")
	options := "<--tls><--cacert><" + ca + "><--cert></my certs/a.pem><--key></a.key><--sni><redis.test><--user><app>"
	troubles := s.Troubles()
	expectArgs(t, troubles, "save-failed", "<-h><b><-p><1>"+options+"<--askpass><INFO>")
	expectArgs(t, troubles, "replica-writable", options+"<-h><b><-p><1><CONFIG><SET>")
	expectArgs(t, troubles, "sentinels-missing", "<-h><s0><-p><1><--tls><--askpass><SENTINEL>")
	if text := Format(troubles); strings.Contains(text, "hidden") {
		t.Errorf("a password is shown:\n%s", text)
	}
}

// A truncated command could change a setting without saving it.
func TestCommandIsNeverAlteredForDisplay(t *testing.T) {
	for _, name := range []string{strings.Repeat("m", 400), "a\tb"} {
		s := healthySnapshot(name)
		s.Sentinel.Sentinels[0].Masters[0].Quorum = 3
		if command := findTrouble(t, s.Troubles(), "quorum-differs").Command; command != "" {
			t.Errorf("%q: command = %s, want none", name, command)
		}
	}
}
