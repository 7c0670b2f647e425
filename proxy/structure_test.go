package proxy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// parseSourceFiles parses the non-test files of this package and returns them by name.
func parseSourceFiles(t *testing.T) map[string]*ast.File {
	t.Helper()
	names, err := filepath.Glob("*.go")
	must(t, err)
	files := map[string]*ast.File{}
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") {
			files[name], err = parser.ParseFile(token.NewFileSet(), name, nil, 0)
			must(t, err)
		}
	}
	return files
}

// TestOnlySubmitWritesCommandsToNodes checks that commands reach nodes only through submit, which
// checks the View before each write.
func TestOnlySubmitWritesCommandsToNodes(t *testing.T) {
	writers := map[string][]string{
		"Write":       {"admit", "submit", "write", "writeClient"}, // all but submit write to clients
		"WriteRecord": {"submit"},
	}
	callers := map[string][]string{}
	for _, file := range parseSourceFiles(t) {
		enclosingFunc := ""
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				enclosingFunc = n.Name.Name
			case *ast.Ident:
				if writers[n.Name] != nil && enclosingFunc != n.Name {
					callers[n.Name] = append(callers[n.Name], enclosingFunc)
				}
			}
			return true
		})
	}
	for callee, want := range writers {
		slices.Sort(callers[callee])
		if got := slices.Compact(callers[callee]); !slices.Equal(got, want) {
			t.Errorf("%s is called by %q, want %q", callee, got, want)
		}
	}
}
