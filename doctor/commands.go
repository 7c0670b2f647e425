package doctor

import (
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"holdfast/config"
	"holdfast/legible"
	"holdfast/sentinel"
)

// shellText is part of a command line that is already quoted for bash, zsh and fish.
type shellText string

var (
	shellSafe    = regexp.MustCompile(`^[\w.:/@+-]+$`)
	shellEscaper = strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`) // fish interprets backslashes inside single quotes
)

// shellQuote quotes text as a single shell argument.
func shellQuote(text string) shellText {
	if shellSafe.MatchString(text) {
		return shellText(text)
	}
	return shellText("'" + shellEscaper.Replace(text) + "'")
}

// shellf is like fmt.Sprintf, but quotes each string in args.
func shellf(format string, args ...any) shellText {
	args = slices.Clone(args)
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = shellQuote(text)
		}
	}
	return shellText(fmt.Sprintf(format, args...))
}

// withCommand sets a command that shows the cause of the trouble and changes nothing. Operators
// paste it into a shell, so each string in args is quoted. Commands that change a server are in
// remedies.go.
func (t *Trouble) withCommand(format string, args ...any) *Trouble {
	return t.setCommand(shellf(format, args...))
}

// setCommand omits a command that would be truncated or altered for display, because it would then
// do something else.
func (t *Trouble) setCommand(command shellText) *Trouble {
	if text := string(command); legible.Line(text) == text {
		t.Command = text
	}
	return t
}

// redisCLI builds redis-cli commands for one kind of server: the nodes of a master, or the
// Sentinels.
type redisCLI struct {
	options       shellText // for TLS and the user, each preceded by a space
	needsPassword bool
}

func newRedisCLI(tls config.ClientTLS, login config.Login) redisCLI {
	c := redisCLI{needsPassword: login != config.Login{}}
	addOption := func(name shellText, value string) {
		if value != "" {
			c.options += shellf(" %s %s", name, value)
		}
	}
	if tls.Enabled {
		c.options = " --tls"
		addOption("--cacert", absolutePath(tls.CAFile))
		addOption("--cert", absolutePath(tls.CertFile))
		addOption("--key", absolutePath(tls.KeyFile))
		addOption("--sni", tls.ServerName)
	}
	addOption("--user", login.Username)
	return c
}

// absolutePath makes a file name independent of the operator's working directory.
func absolutePath(file string) string {
	if path, err := filepath.Abs(file); err == nil && file != "" {
		return path
	}
	return file
}

// nodeCLI returns the redisCLI for the nodes of m.
func (s Snapshot) nodeCLI(m sentinel.MasterStats) (c redisCLI) {
	if s.Config != nil {
		c = newRedisCLI(s.Config.Redis.TLS, s.Config.Masters()[m.View.Name])
	}
	// A master is served unproven if it requires a login that holdfast does not have.
	c.needsPassword = c.needsPassword || m.View.Serving() && !m.View.Proven
	return c
}

// sentinelCLI returns the redisCLI for the Sentinels.
func (s Snapshot) sentinelCLI() redisCLI {
	if s.Config == nil {
		return redisCLI{}
	}
	return newRedisCLI(s.Config.Sentinel.TLS, s.Config.Sentinel.Login)
}

// at returns the start of a single command to the server at address.
func (c redisCLI) at(address string) shellText {
	line := "redis-cli " + addressOptions(address) + c.options
	if c.needsPassword {
		line += " --askpass"
	}
	return line
}

func addressOptions(address string) shellText {
	host, port, _ := net.SplitHostPort(address)
	return shellf("-h %s -p %s", host, port)
}

// step returns the start of a command to the server at address, for use in script.
func (c redisCLI) step(address string) shellText {
	if c == (redisCLI{}) {
		return "redis-cli -e " + addressOptions(address)
	}
	return "cli " + addressOptions(address)
}

// bashOnly matches steps that use more than the syntax that bash, zsh and fish share.
var bashOnly = regexp.MustCompile(`[;$]`)

// script returns a command that runs steps until one fails; -e makes redis-cli fail on an error
// reply. It asks for the password once, because --askpass would ask at every step, and does not work
// in a pipeline.
func (c redisCLI) script(steps ...shellText) shellText {
	var lines []string
	for _, step := range steps {
		lines = append(lines, string(step))
	}
	script := strings.Join(lines, " && ")
	if c == (redisCLI{}) && !bashOnly.MatchString(script) {
		return shellText(script)
	}
	if c != (redisCLI{}) {
		script = fmt.Sprintf(`cli() { redis-cli -e%s "$@"; }; %s`, c.options, script)
	}
	if c.needsPassword {
		script = `[ "$REDISCLI_AUTH" ] || { IFS= read -rsp "Password: " REDISCLI_AUTH; echo; }; export REDISCLI_AUTH; ` + script
	}
	return shellf("bash -c %s", script)
}
