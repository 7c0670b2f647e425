package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestArchitectureIsComplete checks that docs/architecture.md lists exactly the files of package
// proxy, and exactly the files that start goroutines.
func TestArchitectureIsComplete(t *testing.T) {
	var proxyFiles, goroutineFiles []string
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(filepath.ToSlash(path), "../../")
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{"internal", ".git", "bin"}, name):
			return fs.SkipDir
		case filepath.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		if filepath.Dir(name) == "proxy" {
			proxyFiles = append(proxyFiles, d.Name())
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		if startsGoroutine(file) {
			goroutineFiles = append(goroutineFiles, name)
		}
		return nil
	})
	if err != nil || len(goroutineFiles) < 10 {
		t.Fatalf("found %d files that start goroutines, want at least 10; error: %v", len(goroutineFiles), err)
	}

	page := readRepoFile(t, "docs/architecture.md")
	for _, table := range []struct {
		heading string
		pattern string // captures a listed file name
		want    []string
	}{
		{"### Files", "`(\\w+\\.go)`", proxyFiles},
		{"## Goroutines", "(?m)^\\| `([\\w/]+\\.go)` \\|", goroutineFiles},
	} {
		_, section, _ := strings.Cut(page, "\n"+table.heading+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		var listed []string
		for _, match := range regexp.MustCompile(table.pattern).FindAllStringSubmatch(section, -1) {
			listed = append(listed, match[1])
			if !slices.Contains(table.want, match[1]) {
				t.Errorf("docs/architecture.md has a stale entry for %s under %q", match[1], table.heading)
			}
		}
		for _, name := range table.want {
			if !slices.Contains(listed, name) {
				t.Errorf("docs/architecture.md does not list %s under %q", name, table.heading)
			}
		}
	}
}

// startsGoroutine reports whether file has a go statement, or calls a function named Go (as in
// sync.WaitGroup) or AfterFunc.
func startsGoroutine(file *ast.File) (found bool) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			found = true
		case *ast.CallExpr:
			if fn, ok := n.Fun.(*ast.SelectorExpr); ok && (fn.Sel.Name == "Go" || fn.Sel.Name == "AfterFunc") {
				found = true
			}
		}
		return !found
	})
	return found
}
