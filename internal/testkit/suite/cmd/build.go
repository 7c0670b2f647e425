package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"holdfast/internal/sim/simbuild"
)

// pkg is a package as "go list" prints it.
type pkg struct {
	ImportPath, Dir           string
	TestGoFiles, XTestGoFiles []string
	IgnoredGoFiles            []string
}

func (p pkg) name() string { return strings.TrimPrefix(p.ImportPath, "holdfast/") }

// hasSimTests reports whether the package has tests that need the build tag sim.
func (p pkg) hasSimTests() bool {
	return strings.HasPrefix(p.ImportPath+"/", simbuild.Package+"/") &&
		slices.ContainsFunc(p.IgnoredGoFiles, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
}

// builder builds holdfast and the test binaries into dir.
type builder struct{ dir string }

func (b *builder) holdfastBinary() string { return filepath.Join(b.dir, "holdfast") }

func (b *builder) testBinary(p pkg, v variant) string {
	return filepath.Join(b.dir, fmt.Sprintf("race=%t,sim=%t", v.race, v.sim), p.ImportPath, filepath.Base(p.ImportPath)+".test")
}

func (b *builder) newJob(p pkg, test string, v variant) job {
	return job{pkg: p, test: test, variant: v, testBinary: b.testBinary(p, v), holdfastBinary: b.holdfastBinary()}
}

// buildAndList builds the test binaries that a plan needs, and returns the first run of each test.
func (b *builder) buildAndList(ctx context.Context, listed []pkg, testPlan plan, out *progress) ([]job, error) {
	if os.Getenv("GOGC") == "" {
		os.Setenv("GOGC", "300") // speeds up the compiler; the tests must not inherit it
		defer os.Unsetenv("GOGC")
	}
	var packages []pkg
	var binaries []job
	for _, p := range listed {
		if len(p.TestGoFiles)+len(p.XTestGoFiles) > 0 {
			packages, binaries = append(packages, p), append(binaries, b.newJob(p, "", testPlan.first))
		}
	}
	out.begin("building the tests")
	if err := b.build(ctx, packages, false); err != nil {
		return nil, err
	}
	if testPlan.first.race {
		out.begin("building the tests with the race detector")
		if err := b.build(ctx, packages, true); err != nil {
			return nil, err
		}
	}
	for _, p := range listed {
		if !p.hasSimTests() {
			continue
		}
		out.begin("building %s for simulated time", p.name())
		if err := simbuild.Build(ctx, p.ImportPath, b.testBinary(p, testPlan.simulator), nil); err != nil {
			return nil, err
		}
		binaries = append(binaries, b.newJob(p, "", testPlan.simulator))
	}
	return listTests(ctx, binaries)
}

// listTests returns a job for each top-level test. A test that is in two binaries runs in the first.
func listTests(ctx context.Context, binaries []job) ([]job, error) {
	all, seen := make([][]job, len(binaries)), map[[2]string]bool{}
	for i, j := range binaries {
		names, err := output(j.command(ctx, "-test.list=^(Test|Fuzz|Example)"))
		if err != nil {
			return nil, err
		}
		for _, j.test = range strings.Fields(string(names)) {
			if key := [2]string{j.pkg.ImportPath, j.test}; !seen[key] {
				all[i], seen[key] = append(all[i], j), true
			}
		}
	}
	// The largest package comes last: its many short tests keep the cores busy to the end.
	slices.SortStableFunc(all, func(a, b []job) int { return len(a) - len(b) })
	return slices.Concat(all...), nil
}

func (b *builder) build(ctx context.Context, packages []pkg, race bool) error {
	if len(packages) == 0 {
		return nil
	}
	// One command compiles everything, so that no dependency is compiled twice at the same time.
	args := []string{"-export", "-test", "-f={{.Name}}"}
	for _, p := range packages {
		args = append(args, p.ImportPath)
	}
	if _, err := goBuild(ctx, race, "list", args...); err != nil {
		return err
	}
	return inParallel(len(packages), func(i int) error {
		_, err := goBuild(ctx, race, "test", "-c", "-vet=off", "-o", b.testBinary(packages[i], variant{race: race}), packages[i].ImportPath)
		return err
	})
}

func listPackages(ctx context.Context, patterns []string) (packages []pkg, err error) {
	args := append([]string{"list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles,IgnoredGoFiles"}, patterns...)
	out, err := output(exec.CommandContext(ctx, "go", args...))
	if err != nil {
		return nil, err
	}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		switch err := d.Decode(&p); {
		case err == io.EOF:
			return packages, nil
		case err != nil:
			return nil, fmt.Errorf("go list: %w", err)
		default:
			packages = append(packages, p)
		}
	}
}

// goBuild compiles with the flags of "make build", so that both share Go's build cache.
func goBuild(ctx context.Context, race bool, verb string, args ...string) ([]byte, error) {
	flags, cgo := []string{verb, "-trimpath", "-ldflags=-s -w"}, "CGO_ENABLED=0"
	if race {
		flags, cgo = append(flags, "-race"), "CGO_ENABLED=1"
	}
	cmd := exec.CommandContext(ctx, "go", append(flags, args...)...)
	cmd.Env = append(os.Environ(), cgo)
	return output(cmd)
}

func output(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%v: %w\n%s", cmd, err, &stderr)
	}
	return out, nil
}

// inParallel calls f for 0 to n-1, with at most GOMAXPROCS calls at a time.
func inParallel(n int, f func(i int) error) error {
	errs := make([]error, n)
	slots := make(chan struct{}, runtime.GOMAXPROCS(0))
	for i := range n {
		slots <- struct{}{}
		go func() {
			errs[i] = f(i)
			<-slots
		}()
	}
	for range cap(slots) {
		slots <- struct{}{}
	}
	return errors.Join(errs...)
}
