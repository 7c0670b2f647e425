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
// checks the View before each write. The exceptions are replica connections, which carry only
// reads, and holdfast's own ack requests.
func TestOnlySubmitWritesCommandsToNodes(t *testing.T) {
	writers := map[string][]string{
		"writeTo": {"sendAckRequest", "submit", "write"},
		"Write":   {"admit", "encrypt", "sendCloseNotify", "write", "writeClient", "writeTo"}, // to clients, close_notify, and to an in-memory TLS buffer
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

// TestFlagsAreSetInFewPlaces checks that no bool field of a session or upstream is assigned in more
// than two files. State that more files change belongs in a phase, a state or a method.
func TestFlagsAreSetInFewPlaces(t *testing.T) {
	flags := map[string][]string{} // the files that assign each flag
	files := parseSourceFiles(t)
	for _, name := range []string{"session.go", "session_input.go", "session_output.go", "upstream.go"} {
		ast.Inspect(files[name], func(n ast.Node) bool {
			if structType, ok := n.(*ast.StructType); ok {
				for _, f := range structType.Fields.List {
					if ident, ok := f.Type.(*ast.Ident); ok && ident.Name == "bool" {
						flags[f.Names[0].Name] = []string{}
					}
				}
			}
			return true
		})
	}
	for name, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			assign, ok := n.(*ast.AssignStmt)
			if !ok {
				return true
			}
			for _, lhs := range assign.Lhs {
				if field, ok := lhs.(*ast.SelectorExpr); ok && flags[field.Sel.Name] != nil && !slices.Contains(flags[field.Sel.Name], name) {
					flags[field.Sel.Name] = append(flags[field.Sel.Name], name)
				}
			}
			return true
		})
	}
	for flag, setIn := range flags {
		if len(setIn) > 2 {
			t.Errorf("%s is set in %q, want at most two files", flag, setIn)
		}
	}
	if len(flags) < 20 {
		t.Errorf("found only %d flags, want at least 20", len(flags))
	}
}

// TestLoopComponentsModifyOnlyOwnFields checks that the loop and its components call each other's
// methods instead of assigning each other's fields.
func TestLoopComponentsModifyOnlyOwnFields(t *testing.T) {
	components := []string{"requests", "local", "placement", "hold", "upstreams", "replicas", "replies"}
	for name, file := range parseSourceFiles(t) {
		check := func(lhs ast.Expr) {
			field, ok := lhs.(*ast.SelectorExpr)
			if !ok {
				return
			}
			if owner, ok := field.X.(*ast.SelectorExpr); ok && slices.Contains(components, owner.Sel.Name) && field.Sel.Name != "loop" {
				t.Errorf("%s assigns %s.%s from outside the component", name, owner.Sel.Name, field.Sel.Name)
			}
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				for _, lhs := range n.Lhs {
					check(lhs)
				}
			case *ast.IncDecStmt:
				check(n.X)
			}
			return true
		})
	}
}
