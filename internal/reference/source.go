package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// packages are those of the program that count, log or tell.
var packages = []string{"cmd/holdfast", "config", "doctor", "health", "node", "proxy", "sentinel", "vip"}

// source has the files of each package.
type source map[string][]*ast.File

func parseSource(root string) (source, error) {
	s := source{}
	for _, dir := range packages {
		entries, err := os.ReadDir(filepath.Join(root, dir))
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if filepath.Ext(e.Name()) != ".go" || strings.HasSuffix(e.Name(), "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, dir, e.Name()), nil, parser.ParseComments)
			if err != nil {
				return nil, err
			}
			s[dir] = append(s[dir], file)
		}
	}
	return s, nil
}

// methodCall is a method's name and what it is called on, if call is of a method.
func methodCall(call *ast.CallExpr) (receiver ast.Expr, name string) {
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		return selector.X, selector.Sel.Name
	}
	return nil, ""
}

// stringLiteral is a string as it stands in the source, or "".
func stringLiteral(e ast.Expr) string {
	if basic, ok := e.(*ast.BasicLit); ok && basic.Kind == token.STRING {
		text, _ := strconv.Unquote(basic.Value)
		return text
	}
	return ""
}

// tableCell is a text that stands in a column of a table.
func tableCell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}

// codeList is a list of names.
func codeList(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}

// unique is a list without what stands in it twice.
func unique(names []string) (result []string) {
	for _, name := range names {
		if !slices.Contains(result, name) {
			result = append(result, name)
		}
	}
	return result
}
