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

// packages lists the packages that define metrics, log events or status fields.
var packages = []string{"cmd/holdfast/internal/daemon", "cmd/holdfast/internal/peer", "config", "doctor", "health", "node", "proxy", "sentinel", "sentinel/internal/machine", "vip"}

// source maps a package directory to its parsed files.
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

// methodCall returns the receiver and name of a method call, or zero values for other calls.
func methodCall(call *ast.CallExpr) (receiver ast.Expr, name string) {
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		return selector.X, selector.Sel.Name
	}
	return nil, ""
}

// stringLiteral returns the value of a string literal, or "" if e is not one.
func stringLiteral(e ast.Expr) string {
	if basic, ok := e.(*ast.BasicLit); ok && basic.Kind == token.STRING {
		text, _ := strconv.Unquote(basic.Value)
		return text
	}
	return ""
}

// tableCell formats text for a Markdown table cell.
func tableCell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}

// codeList formats names as a comma-separated list of Markdown code spans.
func codeList(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}

// unique removes duplicates and preserves the order.
func unique(names []string) (result []string) {
	for _, name := range names {
		if !slices.Contains(result, name) {
			result = append(result, name)
		}
	}
	return result
}
