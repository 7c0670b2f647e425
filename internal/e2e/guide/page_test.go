//go:build linux

package guide

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"holdfast/internal/testkit/rig"
)

const migratingPage = "../../../docs/migrating.md"

var codeBlock = regexp.MustCompile("(?ms)^ *```\\w*\n(.*?)^ *```$")

// pageBlock returns the only code block of docs/migrating.md that contains marker, with the
// machine's addresses and directories.
func (m *machine) pageBlock(marker string) string {
	m.env.Helper()
	page, err := os.ReadFile(migratingPage)
	m.env.must(err)
	var blocks []string
	for _, match := range codeBlock.FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(match[1], marker) {
			blocks = append(blocks, match[1])
		}
	}
	if len(blocks) != 1 {
		m.env.Fatalf("%s has %d code blocks with %q, want 1", migratingPage, len(blocks), marker)
	}
	return strings.NewReplacer("NODE=10.0.0.12", "NODE="+m.Addr.String(), "10.0.0.", "10.78.0.",
		"/etc/holdfast/", m.path(""), "/etc/keepalived/", m.path("")).Replace(blocks[0])
}

// runBlock runs the commands of a code block in order. Each must succeed. The test takes the place
// of systemd.
func (m *machine) runBlock(marker string) {
	m.env.Helper()
	variables := ""
	for line := range strings.Lines(m.pageBlock(marker)) {
		switch command := strings.TrimSuffix(strings.TrimSpace(line), " &&"); {
		case strings.HasPrefix(command, "NODE="), strings.HasPrefix(command, "export "):
			variables += command + "\n"
		case command == "systemctl enable --now holdfast":
			m.startHoldfast()
		case command == "systemctl disable --now holdfast":
			m.holdfast.Stop(m.env)
		case command == "systemctl enable --now keepalived":
			m.startKeepalived()
		case command == "systemctl disable --now keepalived":
			m.keepalived.Stop(m.env)
		case strings.HasPrefix(command, "systemctl"):
			m.env.Fatalf("the test cannot imitate %q", command)
		default:
			m.mustShell(variables + command)
		}
	}
}

// shell runs a script on the machine as root, and returns its output and exit code.
func (m *machine) shell(script string) (output string, code int) {
	m.env.Helper()
	ctx, cancel := context.WithTimeout(m.env.Context(), rig.Timeout)
	defer cancel()
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(m.env.binary)+":"+os.Getenv("PATH"))
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, time.Second
	m.env.must(m.InNamespace(cmd.Start))
	_ = cmd.Wait() // the exit code tells
	return out.String(), cmd.ProcessState.ExitCode()
}

func (m *machine) mustShell(script string) (output string) {
	m.env.Helper()
	output, code := m.shell(script)
	if code != 0 {
		m.env.Fatalf("on %s, %s\nexits with %d: %s", m.Name, script, code, output)
	}
	return output
}

// writeFile writes a file in the machine's directory. A script is made executable.
func (m *machine) writeFile(name, text string) {
	m.env.Helper()
	m.env.must(os.WriteFile(m.path(name), []byte(text), 0o644))
	if strings.HasPrefix(text, "#!") {
		m.env.must(os.Chmod(m.path(name), 0o755))
	}
}

// replaceIn replaces text that must occur in a file of the machine.
func (m *machine) replaceIn(name, from, to string) {
	m.env.Helper()
	text, err := os.ReadFile(m.path(name))
	m.env.must(err)
	if !bytes.Contains(text, []byte(from)) {
		m.env.Fatalf("%s does not contain %q", name, from)
	}
	m.writeFile(name, strings.ReplaceAll(string(text), from, to))
}

func (m *machine) startKeepalived() {
	m.env.Helper()
	m.keepalived = m.Start(m.env, exec.Command("keepalived", "--dont-fork", "--log-console", "--log-detail", "--no-syslog", "--vrrp",
		"--use-file", m.path("keepalived.conf"), "--pid", m.path("keepalived.pid"), "--vrrp_pid", m.path("vrrp.pid")))
	m.keepalived.AwaitOutput(m.env, "Entering ")
}

func (m *machine) reloadKeepalived() {
	m.env.Helper()
	m.env.must(m.keepalived.Signal(syscall.SIGHUP))
}
