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

// parseSourceFiles are those of this package, without its tests, by name.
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

// TestOnlySubmitWritesCommandsToNodes: submit looks at the View before each write, and
// there is no other way, but for what replicas are asked, who get nothing but reads, and for
// holdfast's own questions about them.
func TestOnlySubmitWritesCommandsToNodes(t *testing.T) {
	writers := map[string][]string{
		"writeTo":  {"sendAckRequest", "submit", "write"},
		"rawWrite": {"admit", "sendCloseNotify", "write", "writeClient", "writeTo"}, // the end of TLS; clients
		"Write":    {"encrypt"},                                                     // TLS in memory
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
			t.Errorf("%s is called by %q, not by %q", callee, got, want)
		}
	}
}

// TestFlagsAreSetInFewPlaces: what a client or a connection to a node is, is a condition, a
// phase or a method where more than two files have a say.
func TestFlagsAreSetInFewPlaces(t *testing.T) {
	flags := map[string][]string{} // the files that set them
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
			t.Errorf("%s is set in %q", flag, setIn)
		}
	}
	if len(flags) < 20 {
		t.Errorf("only %d flags were found", len(flags))
	}
}

// TestLoopComponentsModifyOnlyOwnFields: a method of another part, or of the loop, calls it.
func TestLoopComponentsModifyOnlyOwnFields(t *testing.T) {
	components := []string{"requests", "local", "placement", "hold", "upstreams", "replicas", "replies"}
	for name, file := range parseSourceFiles(t) {
		check := func(lhs ast.Expr) {
			field, ok := lhs.(*ast.SelectorExpr)
			if !ok {
				return
			}
			if owner, ok := field.X.(*ast.SelectorExpr); ok && slices.Contains(components, owner.Sel.Name) && field.Sel.Name != "loop" {
				t.Errorf("%s sets %s.%s", name, owner.Sel.Name, field.Sel.Name)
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
