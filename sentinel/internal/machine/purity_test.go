package machine

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMachineHasNoNetworkClockOrGoroutine(t *testing.T) {
	allowed := strings.Fields(`cmp context errors fmt maps math slices strconv strings sync/atomic time
		holdfast/config holdfast/durations holdfast/internal/loss holdfast/internal/nodeinfo holdfast/internal/plural holdfast/internal/recent holdfast/internal/replicalimit`)
	forbidden := regexp.MustCompile(`^(time\.(Now|Since|Until|Sleep|After|Tick|New)|context\.With|nodeinfo\.(Query|ConfigGet)|loss\.(Ledger|Counter))`)
	files, _ := filepath.Glob("*.go")
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.ImportSpec:
				if !slices.Contains(allowed, strings.Trim(n.Path.Value, `"`)) {
					t.Errorf("%s imports %s", name, n.Path.Value)
				}
			case *ast.GoStmt:
				t.Errorf("%s starts a goroutine", name)
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok && forbidden.MatchString(pkg.Name+"."+n.Sel.Name) {
					t.Errorf("%s uses %s.%s", name, pkg.Name, n.Sel.Name)
				}
			}
		}
	}
}
