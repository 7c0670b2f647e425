package main

import (
	"bytes"
	"cmp"
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

// event is a line of the log: what never changes of its message, and its keys.
type event struct {
	where   string
	levels  []string
	message string
	keys    []string
}

// events writes a row for each event.
func events(out *bytes.Buffer, source source) {
	var all []event
	for _, dir := range packages {
		for _, file := range source[dir] {
			for _, d := range file.Decls {
				if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
					all = append(all, eventsOf(dir, f)...)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b event) int {
		return cmp.Or(cmp.Compare(a.where, b.where), cmp.Compare(strings.ToLower(a.message), strings.ToLower(b.message)))
	})
	out.WriteString("\n## Events of the log\n\nEach event is a line with `level`, `time`, `message` and the keys below. An ellipsis stands for variable text. ")
	out.WriteString("Events of `sentinel` also have `master` or `sentinel`, those of `vip` have `vip`, `interface` and `router_id`. ")
	out.WriteString("`not_logged` is how many similar events were omitted since the last one. ")
	out.WriteString("`why` is deprecated and has the same value as `reason`.\n\n| from | level | message | keys |\n|---|---|---|---|\n")
	for _, e := range all {
		fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", e.where, strings.Join(e.levels, ", "), cell(e.message), code(e.keys))
	}
}

// eventsOf are the events that a function logs, or has its caller log.
func eventsOf(where string, f *ast.FuncDecl) (all []event) {
	ast.Inspect(f.Body, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		on, method := called(call)
		e := event{where: where}
		switch {
		case method == "Msg" && len(call.Args) == 1:
			e.message = words(call.Args[0])
			e.chain(on)
			if name, ok := root(on).(*ast.Ident); ok {
				e.assigned(f, name.Name)
			}
		case method == "say" && len(call.Args) > 2 && literal(call.Args[1]) != "": // the notes of sentinel's machine
			e.message = words(call.Args[2])
			e.levels = []string{map[string]string{"loud": "warn", "quiet": "info"}[fmt.Sprint(call.Args[0])]}
		case method == "raise" && len(call.Args) == 2: // the alarms of vip's machine
			e.message, e.levels = words(call.Args[1]), []string{"error"}
		}
		if strings.Trim(e.message, "… ") != "" {
			e.levels, e.keys = unique(e.levels), unique(e.keys)
			all = append(all, e)
		}
		return true
	})
	return all
}

// chain notes the level and the keys of log.Warn().Str("key", value) and the like.
func (e *event) chain(x ast.Expr) {
	var keys []string
	ast.Inspect(x, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		switch on, method := called(call); {
		case slices.Contains([]string{"Debug", "Info", "Warn", "Error"}, method) && isLog(on):
			e.levels = append(e.levels, strings.ToLower(method))
		case method == "Err":
			keys = append(keys, "error")
		case len(call.Args) == 2 && regexp.MustCompile(`^[a-z_]+$`).MatchString(literal(call.Args[0])):
			keys = append(keys, literal(call.Args[0]))
		}
		return true
	})
	slices.Reverse(keys) // the last call is the outermost
	e.keys = append(e.keys, keys...)
}

// isLog reports whether x is a log, by its name; errors have a method Error, too.
func isLog(x ast.Expr) bool {
	if selector, ok := x.(*ast.SelectorExpr); ok {
		x = selector.Sel
	}
	return fmt.Sprint(x) == "log"
}

// assigned notes what was given to the variable that an event was built in.
func (e *event) assigned(f *ast.FuncDecl, variable string) {
	ast.Inspect(f.Body, func(n ast.Node) bool {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == 1 && len(a.Rhs) == 1 && fmt.Sprint(a.Lhs[0]) == variable {
			e.chain(a.Rhs[0])
		}
		return true
	})
}

// root is what a chain of calls begins with.
func root(x ast.Expr) ast.Expr {
	for {
		call, ok := x.(*ast.CallExpr)
		if !ok {
			return x
		}
		if x, _ = called(call); x == nil {
			return call
		}
	}
}

// words is what is always the same of a text.
func words(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.BasicLit:
		return regexp.MustCompile(`%[-+#.0-9]*[a-z]`).ReplaceAllString(literal(x), "…")
	case *ast.BinaryExpr:
		if x.Op == token.ADD {
			return words(x.X) + words(x.Y)
		}
	case *ast.CallExpr:
		if _, method := called(x); method == "Sprintf" {
			return words(x.Args[0])
		}
	}
	return "…"
}
