// Package simbuild builds the simulator, which is the test binary of internal/sim. It uses Go's
// -overlay flag to make the runtime deterministic and to plant faults, and changes no file.
package simbuild

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
)

const module = "holdfast"

// Package is the import path of the simulator.
const Package = module + "/internal/sim"

// Edit replaces each occurrence of Old in a file.
type Edit struct{ File, Old, New string }

var warnOnce sync.Once

// Build writes the tests of pkg to the file binary. The fault may be nil. Only Package and those below
// it get the build tag sim and the deterministic runtime.
func Build(ctx context.Context, pkg, binary string, fault *Fault) error {
	return build(ctx, pkg, binary, fault)
}

// BuildUnoptimized is Build for a binary that runs only briefly. It takes half the time.
func BuildUnoptimized(ctx context.Context, pkg, binary string, fault *Fault) error {
	return build(ctx, pkg, binary, fault, "-gcflags="+module+"/...=-N -l -dwarf=false")
}

func build(ctx context.Context, pkg, binary string, fault *Fault, flags ...string) error {
	env, err := exec.CommandContext(ctx, "go", "env", "GOROOT", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	installed, goMod, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	dir, err := os.MkdirTemp("", "holdfast-overlay-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// Go refuses overlays for paths in the module cache, where it keeps downloaded toolchains.
	goRoot := filepath.Join(dir, "go")
	if err := os.Symlink(installed, goRoot); err != nil {
		return err
	}

	files, linkerFlags := map[string]string{}, "-s -w"
	if strings.HasPrefix(pkg+"/", Package+"/") {
		flags = append(flags, "-tags=sim")
		if edited, err := apply(filepath.Join(goRoot, "src"), runtimeEdits, false); err == nil {
			files, linkerFlags = edited, linkerFlags+" -X "+Package+"/simnet.editedRuntime=yes"
		} else {
			warnOnce.Do(func() {
				fmt.Fprintf(os.Stderr, "warning: replays of a seed may differ, because internal/sim/simbuild/runtime.go does not fit the Go in %s: %v\n", installed, err)
			})
		}
	}
	if fault != nil {
		planted, err := fault.Apply(filepath.Dir(goMod))
		if err != nil {
			return err
		}
		maps.Copy(files, planted)
	}
	overlay, err := writeOverlay(dir, files)
	if err != nil {
		return err
	}

	// With -trimpath, the build cache depends on the contents of the overlay and not on dir.
	args := []string{"test", "-c", "-vet=off", "-trimpath", "-ldflags=" + linkerFlags, "-overlay=" + overlay, "-o", binary, pkg}
	cmd := exec.CommandContext(ctx, filepath.Join(goRoot, "bin", "go"), append(args, flags...)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOROOT="+goRoot, "GOTOOLCHAIN=local", "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s does not compile: %w\n%s", pkg, err, out)
	}
	return nil
}

// apply returns the edited texts of files under root, by path. With once, each old text must be unique.
func apply(root string, edits []Edit, once bool) (map[string]string, error) {
	files := map[string]string{}
	for _, e := range edits {
		path := filepath.Join(root, e.File)
		if _, ok := files[path]; !ok {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files[path] = string(text)
		}
		if n := strings.Count(files[path], e.Old); n == 0 || once && n > 1 {
			return nil, fmt.Errorf("%s contains %q %d times", e.File, e.Old, n)
		}
		files[path] = strings.ReplaceAll(files[path], e.Old, e.New)
	}
	return files, nil
}

// writeOverlay stores files in dir, and returns the argument for -overlay.
func writeOverlay(dir string, files map[string]string) (string, error) {
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, strconv.Itoa(len(replace))+".go")
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	index, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, index, 0o600)
}
