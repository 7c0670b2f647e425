package main

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// go-redis and redcon trust the lengths that a peer sends, so each is confined to the package that
// checks its input.
func TestLibrariesStayInTheirPackages(t *testing.T) {
	const goRedis, redcon = "github.com/redis/go-redis", "github.com/tidwall/redcon"
	out, err := exec.CommandContext(t.Context(), "go", "list", "-f", `{{.ImportPath}};{{.Imports}};{{.Deps}}`, "holdfast/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	importers := make(map[string][]string)
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimPrefix(line, "holdfast/"), ";")
		pkg, imports, deps := fields[0], fields[1], fields[2]
		top, _, _ := strings.Cut(pkg, "/")
		for _, library := range []string{goRedis, redcon} {
			if top != "internal" && strings.Contains(imports, library) {
				importers[library] = append(importers[library], pkg)
			}
		}
		if slices.Contains([]string{"proxy", "sentinel", "node"}, top) && strings.Contains(deps, goRedis) {
			t.Errorf("%s depends on go-redis", pkg)
		}
	}
	for library, want := range map[string]string{goRedis: "doctor/internal/tryout", redcon: "proxy/internal/endpoint"} {
		if got := importers[library]; !slices.Equal(got, []string{want}) {
			t.Errorf("%s is imported by %v, want only %s", library, got, want)
		}
	}
}
