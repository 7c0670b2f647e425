package redistest

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"holdfast/internal/testkit/suite"
)

// errNoServer means that no server was requested and none is installed. A requested server that
// does not exist causes a different error, which must fail a test rather than skip it.
var errNoServer = errors.New("neither redis-server nor valkey-server is in PATH")

// ServerUsage is the help text for a flag whose value is passed to FindServer.
const ServerUsage = "the `server` to run: redis-8, valkey-8 or valkey-9 (fetched by make deps), or a binary (default: redis-server)"

// FindServer returns the path of a server binary. name is a path, a binary in PATH or a server that
// "make deps" has fetched: redis-8, valkey-8, valkey-9 or an extra server. An empty name selects
// $HOLDFAST_TEST_SERVER if it is set, and otherwise the installed server.
func FindServer(name string) (path string, err error) {
	if name == "" {
		name = cmp.Or(os.Getenv("HOLDFAST_TEST_SERVER"), installedServer())
	}
	if name == "" {
		return "", errNoServer
	}
	for _, dir := range []string{"bin", "extra"} {
		if path, err = exec.LookPath(filepath.Join(fetchedServersDir(dir), name)); err == nil {
			return path, nil
		}
	}
	if path, err = exec.LookPath(name); err != nil {
		return "", fmt.Errorf("redis server: %w (make deps fetches redis-8, valkey-8 and valkey-9)", err)
	}
	return path, nil
}

// The extra servers. "make deps" fetches them, but AvailableServers leaves them out.
const (
	Redis60 = "redis-6.0" // the oldest in Debian's current suites and in conda-forge
	Redis62 = "redis-6.2"
	Redis88 = "redis-8.8"
)

// RequireServer returns name, an extra server, for use in Options.Server. It skips the test unless
// it runs in the full suite, and calls SkipOrFail if the server has not been fetched.
func RequireServer(tb testing.TB, name string) string {
	tb.Helper()
	suite.FullOnly(tb, "needs "+name)
	if _, err := FindServer(name); err != nil {
		SkipOrFail(tb, name+" is missing; make deps fetches it")
	}
	return name
}

// installedServer returns the name of the server in PATH, or "" if there is none.
func installedServer() string {
	for _, name := range []string{"redis-server", "valkey-server"} {
		if _, err := exec.LookPath(name); err == nil {
			return name
		}
	}
	return ""
}

// fetchedServersDir returns a directory in which fetch.sh puts server binaries.
func fetchedServersDir(name string) string {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "" // without a cache directory, nothing can have been fetched
	}
	return filepath.Join(cache, "holdfast", "servers", name)
}

// AvailableServers returns the names of the installed server and of those that "make deps" has
// fetched, for use in Options.Server and as subtest names. If $HOLDFAST_TEST_SERVER is set, it
// returns only that server. With -short or in "make test", it returns only the first. If there is
// none, it calls SkipOrFail.
func AvailableServers(tb testing.TB) []string {
	tb.Helper()
	if selected := os.Getenv("HOLDFAST_TEST_SERVER"); selected != "" {
		return []string{selected}
	}
	var names []string
	if installed := installedServer(); installed != "" {
		names = append(names, installed)
	}
	entries, _ := os.ReadDir(fetchedServersDir("bin")) // sorted; the directory is missing if nothing was fetched
	for _, e := range entries {
		names = append(names, e.Name())
	}
	if len(names) == 0 {
		SkipOrFail(tb, errNoServer.Error())
	}
	if testing.Short() || suite.Basic() {
		return names[:1]
	}
	return names
}
