package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"runtime"
	"runtime/debug"

	"holdfast/health"
)

// Set by the linker: -X main.version=v1.2.3 -X main.commit=0123abc. Otherwise Go's own build
// information is used.
var version, commit string

// buildInfo returns the version, commit and Go version of this binary.
func buildInfo() health.Build {
	b := health.Build{Version: version, Commit: commit, Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Commit = cmp.Or(b.Commit, s.Value)
		}
	}
	b.Version = cmp.Or(b.Version, info.Main.Version, "unknown")
	b.Commit = cmp.Or(b.Commit, "unknown")
	return b
}

// versionCommand implements "holdfast version".
func versionCommand(*flag.FlagSet) action {
	return func(_ context.Context, _ string, out streams) int {
		b := buildInfo()
		fmt.Fprintf(out.out, "holdfast %s (commit %s, %s, %s/%s)\n", b.Version, b.Commit, b.Go, runtime.GOOS, runtime.GOARCH)
		return exitOK
	}
}
