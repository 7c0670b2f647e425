package redistest

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"holdfast/internal/suite"
)

// errNoServer: none was asked for and none is installed. One that was asked for
// and does not exist is another error, which no test may skip.
var errNoServer = errors.New("neither redis-server nor valkey-server is in PATH")

// ServerUsage explains the flag of a command that takes what Find does.
const ServerUsage = "the `server` to run: redis-8, valkey-8 or valkey-9, which make deps fetches, or a program (default: redis-server)"

// Find returns the path of a server's program. name is a path, a program in PATH
// or a server that "make deps" has fetched: redis-8, valkey-8 or valkey-9. "" is
// $HOLDFAST_TEST_SERVER, which chooses for a whole run, else the machine's own.
func Find(name string) (path string, err error) {
	if name == "" {
		name = cmp.Or(os.Getenv("HOLDFAST_TEST_SERVER"), installedServer())
	}
	if name == "" {
		return "", errNoServer
	}
	if path, err = exec.LookPath(filepath.Join(fetchedServersDir(), name)); err == nil {
		return path, nil
	}
	if path, err = exec.LookPath(name); err != nil {
		return "", fmt.Errorf("redis server: %w (make deps fetches redis-8, valkey-8 and valkey-9)", err)
	}
	return path, nil
}

// installedServer names the machine's own server, or is "".
func installedServer() string {
	for _, name := range []string{"redis-server", "valkey-server"} {
		if _, err := exec.LookPath(name); err == nil {
			return name
		}
	}
	return ""
}

// fetchedServersDir is where fetch.sh puts its programs.
func fetchedServersDir() string {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "" // without a home nothing was fetched
	}
	return filepath.Join(cache, "holdfast", "servers", "bin")
}

// Servers names all servers at hand, for Options.Server and the names of subtests:
// the machine's own and those that "make deps" has fetched. $HOLDFAST_TEST_SERVER,
// if it is set, is the only one, and with -short or in "make test" the first is.
// Without any the test ends as New's does.
func Servers(tb testing.TB) []string {
	tb.Helper()
	if only := os.Getenv("HOLDFAST_TEST_SERVER"); only != "" {
		return []string{only}
	}
	var names []string
	if installed := installedServer(); installed != "" {
		names = append(names, installed)
	}
	entries, _ := os.ReadDir(fetchedServersDir()) // sorted; there is no folder if nothing was fetched
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if len(names) == 0 {
		Missing(tb, errNoServer.Error())
	}
	if testing.Short() || suite.Basic() {
		return names[:1]
	}
	return names
}
