package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestArchitectureIsComplete checks that docs/architecture.md lists every file that starts a
// goroutine, and every file of package proxy.
func TestArchitectureIsComplete(t *testing.T) {
	text, err := os.ReadFile("../../docs/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	proxySection := string(text[strings.Index(string(text), "### The inside of `proxy`"):])
	goroutineFiles := 0
	err = filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(filepath.ToSlash(path), "../../")
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{"internal", ".git", "bin"}, name):
			return fs.SkipDir
		case filepath.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		if file, ok := strings.CutPrefix(name, "proxy/"); ok && !strings.Contains(file, "/") {
			if stem, _, _ := strings.Cut(strings.TrimSuffix(file, ".go"), "_"); stem != "poll" && !strings.Contains(proxySection, "`"+stem+"`") {
				t.Errorf("%s is missing from the table of proxy files in docs/architecture.md", name)
			}
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		if hasGoStatement(file) {
			if goroutineFiles++; !strings.Contains(string(text), "\n| `"+name+"` |") {
				t.Errorf("%s starts a goroutine but is missing from the goroutine table in docs/architecture.md", name)
			}
		}
		return nil
	})
	if err != nil || goroutineFiles < 10 {
		t.Errorf("found %d files that start goroutines, want at least 10; error: %v", goroutineFiles, err)
	}
}

// hasGoStatement reports whether file contains a go statement.
func hasGoStatement(file *ast.File) (found bool) {
	ast.Inspect(file, func(n ast.Node) bool {
		_, ok := n.(*ast.GoStmt)
		found = found || ok
		return true
	})
	return found
}
