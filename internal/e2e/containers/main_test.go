//go:build containers && linux

package containers

import (
	"flag"
	"fmt"
	"os"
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
		return runInNamespaces()
	}
	// Commands are run as the docs show them, from the root of the repository.
	if err := os.Chdir("../../.."); err != nil {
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
