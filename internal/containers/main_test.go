//go:build containers && linux

package containers

import (
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	engine      = flag.String("engine", "podman", "the container engine: docker or podman")
	localImages = flag.Bool("local-images", false, "make the base images from local programs, without trying a registry")
)

func TestMain(m *testing.M) {
	flag.Parse()
	code, err := runTests(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runTests(m *testing.M) (code int, err error) {
	if *engine == "podman" && os.Getenv(podmanDirEnv) == "" {
		return runWithPodman()
	}
	// Commands are run as the docs show them, from the root of the repository.
	if err := os.Chdir("../.."); err != nil {
		return 0, err
	}
	if *engine == "podman" {
		if err := setUpPodman(os.Getenv(podmanDirEnv)); err != nil {
			return 0, err
		}
	}
	defer removeLocalImages()
	if err := prepareBaseImages(); err != nil {
		return 0, err
	}
	if err := buildImage("holdfast", ""); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

// runWithPodman runs the tests. If only one fails, it runs that again in new namespaces, because
// podman occasionally fails to set up a container's network.
func runWithPodman() (code int, err error) {
	var log strings.Builder
	code, err = runInNamespaces(io.MultiWriter(os.Stdout, &log))
	failed := regexp.MustCompile(`(?m)^--- FAIL: (\w+)`).FindAllStringSubmatch(log.String(), -1)
	// A panic or a timeout exits with 2, and leaves tests that have not run.
	if err != nil || code != 1 || len(failed) != 1 || flag.Lookup("test.failfast").Value.String() == "true" {
		return code, err
	}
	name := failed[0][1]
	if code, err = runInNamespaces(os.Stdout, "-test.run=^"+name+"$"); err == nil && code == 0 {
		fmt.Println("FLAKY", name)
	}
	return code, err
}
