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

// files are those of this package, without its tests, by name.
func files(t *testing.T) map[string]*ast.File {
	t.Helper()
	names, err := filepath.Glob("*.go")
	must(t, err)
	all := map[string]*ast.File{}
	for _, name := range names {
		if !strings.HasSuffix(name, "_test.go") {
			all[name], err = parser.ParseFile(token.NewFileSet(), name, nil, 0)
			must(t, err)
		}
	}
	return all
}

// TestCommandsReachNodesThroughOneDoor: submit looks at the View before each write, and
// there is no other way, but for what replicas are asked, who get nothing but reads, and for
// holdfast's own questions about them.
func TestCommandsReachNodesThroughOneDoor(t *testing.T) {
	writers := map[string][]string{
		"writeTo":  {"sendAckRequest", "submit", "write"},
		"rawWrite": {"admit", "sendCloseNotify", "write", "writeClient", "writeTo"}, // the end of TLS; clients
		"Write":    {"encrypt"},                                                     // TLS in memory
	}
	callers := map[string][]string{}
	for _, file := range files(t) {
		within := ""
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				within = n.Name.Name
			case *ast.Ident:
				if writers[n.Name] != nil && within != n.Name {
					callers[n.Name] = append(callers[n.Name], within)
				}
			}
			return true
		})
	}
	for called, want := range writers {
		slices.Sort(callers[called])
		if got := slices.Compact(callers[called]); !slices.Equal(got, want) {
			t.Errorf("%s is called by %q, not by %q", called, got, want)
		}
	}
}

// TestFlagsAreSetInFewPlaces: what a client or a connection to a node is, is a condition, a
// phase or a method where more than two files have a say.
func TestFlagsAreSetInFewPlaces(t *testing.T) {
	flags := map[string][]string{} // the files that set them
	all := files(t)
	for _, name := range []string{"session.go", "session_input.go", "session_output.go", "upstream.go"} {
		ast.Inspect(all[name], func(n ast.Node) bool {
			if of, ok := n.(*ast.StructType); ok {
				for _, f := range of.Fields.List {
					if is, ok := f.Type.(*ast.Ident); ok && is.Name == "bool" {
						flags[f.Names[0].Name] = []string{}
					}
				}
			}
			return true
		})
	}
	for name, file := range all {
		ast.Inspect(file, func(n ast.Node) bool {
			set, ok := n.(*ast.AssignStmt)
			if !ok {
				return true
			}
			for _, to := range set.Lhs {
				if field, ok := to.(*ast.SelectorExpr); ok && flags[field.Sel.Name] != nil && !slices.Contains(flags[field.Sel.Name], name) {
					flags[field.Sel.Name] = append(flags[field.Sel.Name], name)
				}
			}
			return true
		})
	}
	for flag, where := range flags {
		if len(where) > 2 {
			t.Errorf("%s is set in %q", flag, where)
		}
	}
	if len(flags) < 20 {
		t.Errorf("only %d flags were found", len(flags))
	}
}

// TestEachPartOfALoopChangesItsOwnState: a method of another part, or of the loop, calls it.
func TestEachPartOfALoopChangesItsOwnState(t *testing.T) {
	parts := []string{"requests", "local", "placement", "hold", "upstreams", "replicas", "replies"}
	for name, file := range files(t) {
		check := func(to ast.Expr) {
			field, ok := to.(*ast.SelectorExpr)
			if !ok {
				return
			}
			if of, ok := field.X.(*ast.SelectorExpr); ok && slices.Contains(parts, of.Sel.Name) && field.Sel.Name != "loop" {
				t.Errorf("%s sets %s.%s", name, of.Sel.Name, field.Sel.Name)
			}
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				for _, to := range n.Lhs {
					check(to)
				}
			case *ast.IncDecStmt:
				check(n.X)
			}
			return true
		})
	}
}
