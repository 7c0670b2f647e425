package clients

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// sentinelLibrary is a client library and the command that runs its test program in Sentinel mode,
// with the Sentinel password in $SENTINEL_PASSWORD.
//
// The program prints "version V". For each line of its standard input it then starts a new client,
// which runs concurrently with the others:
//
//	write KEY COUNT   appends 1, 2, ... COUNT to a list, 20 ms apart, and prints "ack KEY N" for each
//	                  success. With COUNT 0 it writes until standard input is closed.
//	read KEY          reads a string from a replica, and prints "value KEY VALUE".
//
// It also prints every error and error event. It exits when standard input is closed and all
// clients have finished.
type sentinelLibrary struct {
	library
	info     string // matches log lines that are not errors
	onReload string // matches the report that a connection to the Sentinel endpoint was closed
}

var sentinelLibraries = []sentinelLibrary{
	{
		library: library{"go-redis", "{go} go-redis-sentinel {host} {port}", false},
		info:    `sentinel: (selected addr|new master)=`,
	},
	{library: library{"rueidis", "{go} rueidis-sentinel {host} {port}", false}},
	{
		library:  library{"node-redis", "node node/sentinel.js node-redis {host} {port}", false},
		onReload: `: client-error SENTINEL: Socket closed unexpectedly$`,
	},
	{library: library{"ioredis", "node node/sentinel.js ioredis {host} {port}", false}},
	{library: library{"redis-py", "/usr/bin/python3 sentinel.py {host} {port}", true}},
	{library: library{"redis-rb", "ruby sentinel.rb {host} {port}", true}},
}

// sentinelProgram is the running test program of a sentinelLibrary.
type sentinelProgram struct {
	sentinelLibrary
	*rig.Process
	t         *testing.T
	stdin     io.WriteCloser
	traceFile string
	keys      []string // one for each writer started
}

// startSentinelPrograms starts the programs of all libraries with addr as their only Sentinel.
// They run under strace, which records even the shortest connection, and failed attempts too.
func startSentinelPrograms(t *testing.T, addr, password string) (all []*sentinelProgram) {
	t.Helper()
	host, port, _ := net.SplitHostPort(addr)
	placeholders := strings.NewReplacer("{go}", buildGo(t), "{host}", host, "{port}", port)
	for _, lib := range sentinelLibraries {
		p := &sentinelProgram{sentinelLibrary: lib, t: t, traceFile: filepath.Join(t.TempDir(), "trace")}
		// With -D the program, not strace, is the child process, so Kill ends both.
		args := []string{"-D", "-f", "--seccomp-bpf", "-qq", "-e", "trace=connect", "-e", "signal=none", "-o", p.traceFile}
		cmd := exec.Command("strace", append(args, strings.Fields(placeholders.Replace(lib.command))...)...)
		cmd.Env = append(os.Environ(), "SENTINEL_PASSWORD="+password)
		var err error
		if p.stdin, err = cmd.StdinPipe(); err != nil {
			t.Fatal(err)
		}
		if p.Process, err = rig.StartProcess(nil, cmd); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		all = append(all, p)
	}
	for _, p := range all {
		if err := p.AwaitLog(t.Context(), "version "); err != nil {
			redistest.SkipOrFail(t, fmt.Sprintf("%s did not start; is it installed (make deps)? %v", p.name, err))
		}
	}
	return all
}

func (p *sentinelProgram) send(args ...any) {
	p.t.Helper()
	if _, err := fmt.Fprintln(p.stdin, args...); err != nil {
		p.t.Fatalf("%s: %v\n%s", p.name, err, p.Tail())
	}
}

// startWriter starts a client that writes count values, or until stop if count is 0. It returns the
// client's key.
func (p *sentinelProgram) startWriter(phase string, count int) string {
	p.t.Helper()
	key := fmt.Sprintf("%s:%s:%d", p.name, phase, len(p.keys))
	p.keys = append(p.keys, key)
	p.send("write", key, count)
	return key
}

// isBehind reports whether the last but one writer has no result yet.
func (p *sentinelProgram) isBehind() bool {
	return len(p.keys) >= 2 && !regexp.MustCompile(p.keys[len(p.keys)-2]+`\b`).MatchString(p.Log())
}

// awaitOutput waits until the program has printed text.
func (p *sentinelProgram) awaitOutput(text string) {
	p.t.Helper()
	if err := p.Await(p.t.Context(), func() error {
		if !strings.Contains(p.Log(), text) {
			return fmt.Errorf("%s has not printed %q; its errors: %q", p.name, text, p.errors(false))
		}
		return nil
	}); err != nil {
		p.t.Fatal(err)
	}
}

// stop lets the clients finish and waits for the program to exit.
func (p *sentinelProgram) stop() {
	p.t.Helper()
	p.stdin.Close()
	ctx, cancel := context.WithTimeout(p.t.Context(), testTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, p.Kill)()
	if err := p.Wait(); err != nil {
		p.t.Errorf("%s: %v\n%s", p.name, err, p.Tail())
	}
}

// lines returns the complete lines of the output so far.
func (p *sentinelProgram) lines() []string {
	lines := strings.Split(p.Log(), "\n")
	return lines[:len(lines)-1]
}

// results returns the rest of each line that starts with word.
func (p *sentinelProgram) results(word string) (all []string) {
	for _, line := range p.lines() {
		if rest, ok := strings.CutPrefix(line, word+" "); ok {
			all = append(all, rest)
		}
	}
	return all
}

// errors returns all output that is not known to be harmless, including the library's own log.
func (p *sentinelProgram) errors(afterReload bool) []string {
	harmless := `^(version|ack|value) `
	if p.info != "" {
		harmless += "|" + p.info
	}
	if afterReload && p.onReload != "" {
		harmless += "|" + p.onReload
	}
	return slices.DeleteFunc(p.lines(), regexp.MustCompile(harmless).MatchString)
}

// tracedAddress matches the port and the IP address in strace's output for connect(2).
var tracedAddress = regexp.MustCompile(`sin6?_port=htons\((\d+)\)[^"]*"([^"]+)"`)

// connections returns how often the program has tried to connect to each address.
func (p *sentinelProgram) connections() map[string]int {
	p.t.Helper()
	trace, err := os.ReadFile(p.traceFile)
	if err != nil {
		p.t.Fatal(err)
	}
	counts := map[string]int{}
	for _, m := range tracedAddress.FindAllStringSubmatch(string(trace), -1) {
		counts[net.JoinHostPort(m[2], m[1])]++
	}
	return counts
}

// compareWrites compares the acknowledged writes with the lists on master. extra are those that
// were executed twice, or without an acknowledgement.
func (p *sentinelProgram) compareWrites(master *redistest.Node) (lost, extra []string) {
	p.t.Helper()
	acks := p.results("ack")
	missing := map[string]bool{}
	for _, write := range acks {
		missing[write] = true
	}
	for _, key := range p.keys {
		values, err := master.Do(p.t.Context(), "LRANGE", key, 0, -1)
		if err != nil {
			p.t.Fatal(err)
		}
		for _, value := range values.([]any) {
			write := fmt.Sprintf("%s %s", key, value)
			if !missing[write] {
				extra = append(extra, write)
			}
			delete(missing, write)
		}
	}
	return slices.DeleteFunc(acks, func(write string) bool { return !missing[write] }), extra
}
