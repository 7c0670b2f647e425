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

// logEvent is a line of the log: what never changes of its message, and its keys.
type logEvent struct {
	pkg     string
	levels  []string
	message string
	keys    []string
}

// writeEvents writes a row for each event.
func writeEvents(out *bytes.Buffer, source source) {
	var all []logEvent
	for _, dir := range packages {
		for _, file := range source[dir] {
			for _, d := range file.Decls {
				if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
					all = append(all, findEvents(dir, f)...)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b logEvent) int {
		return cmp.Or(cmp.Compare(a.pkg, b.pkg), cmp.Compare(strings.ToLower(a.message), strings.ToLower(b.message)))
	})
	out.WriteString("\n## Events of the log\n\nEach event is a line with `level`, `time`, `message` and the keys below. An ellipsis stands for variable text. ")
	out.WriteString("Events of `sentinel` also have `master` or `sentinel`, those of `vip` have `vip`, `interface` and `router_id`. ")
	out.WriteString("`not_logged` is how many similar events were omitted since the last one. ")
	out.WriteString("`why` is deprecated and has the same value as `reason`.\n\n| from | level | message | keys |\n|---|---|---|---|\n")
	for _, e := range all {
		fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", e.pkg, strings.Join(e.levels, ", "), tableCell(e.message), codeList(e.keys))
	}
}

// findEvents are the events that a function logs, or has its caller log.
func findEvents(pkg string, f *ast.FuncDecl) (all []logEvent) {
	ast.Inspect(f.Body, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		receiver, method := methodCall(call)
		e := logEvent{pkg: pkg}
		switch {
		case method == "Msg" && len(call.Args) == 1:
			e.message = messageTemplate(call.Args[0])
			e.addFromChain(receiver)
			if name, ok := chainRoot(receiver).(*ast.Ident); ok {
				e.addFromAssignments(f, name.Name)
			}
		case method == "queueLog" && len(call.Args) > 2 && stringLiteral(call.Args[1]) != "": // the notes of sentinel's machine
			e.message = messageTemplate(call.Args[2])
			e.levels = []string{map[string]string{"levelWarn": "warn", "levelInfo": "info"}[fmt.Sprint(call.Args[0])]}
		case method == "raiseAlarm" && len(call.Args) == 2: // the alarms of vip's machine
			e.message, e.levels = messageTemplate(call.Args[1]), []string{"error"}
		}
		if strings.Trim(e.message, "… ") != "" {
			e.levels, e.keys = unique(e.levels), unique(e.keys)
			all = append(all, e)
		}
		return true
	})
	return all
}

// addFromChain notes the level and the keys of log.Warn().Str("key", value) and the like.
func (e *logEvent) addFromChain(x ast.Expr) {
	var keys []string
	ast.Inspect(x, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		switch receiver, method := methodCall(call); {
		case slices.Contains([]string{"Debug", "Info", "Warn", "Error"}, method) && isLogger(receiver):
			e.levels = append(e.levels, strings.ToLower(method))
		case method == "Err":
			keys = append(keys, "error")
		case len(call.Args) == 2 && regexp.MustCompile(`^[a-z_]+$`).MatchString(stringLiteral(call.Args[0])):
			keys = append(keys, stringLiteral(call.Args[0]))
		}
		return true
	})
	slices.Reverse(keys) // the last call is the outermost
	e.keys = append(e.keys, keys...)
}

// isLogger reports whether x is a log, by its name; errors have a method Error, too.
func isLogger(x ast.Expr) bool {
	if selector, ok := x.(*ast.SelectorExpr); ok {
		x = selector.Sel
	}
	return fmt.Sprint(x) == "log"
}

// addFromAssignments notes what was given to the variable that an event was built in.
func (e *logEvent) addFromAssignments(f *ast.FuncDecl, variable string) {
	ast.Inspect(f.Body, func(n ast.Node) bool {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == 1 && len(a.Rhs) == 1 && fmt.Sprint(a.Lhs[0]) == variable {
			e.addFromChain(a.Rhs[0])
		}
		return true
	})
}

// chainRoot is what a chain of calls begins with.
func chainRoot(x ast.Expr) ast.Expr {
	for {
		call, ok := x.(*ast.CallExpr)
		if !ok {
			return x
		}
		if x, _ = methodCall(call); x == nil {
			return call
		}
	}
}

// messageTemplate is what is always the same of a text.
func messageTemplate(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.BasicLit:
		return regexp.MustCompile(`%[-+#.0-9]*[a-z]`).ReplaceAllString(stringLiteral(x), "…")
	case *ast.BinaryExpr:
		if x.Op == token.ADD {
			return messageTemplate(x.X) + messageTemplate(x.Y)
		}
	case *ast.CallExpr:
		if _, method := methodCall(x); method == "Sprintf" {
			return messageTemplate(x.Args[0])
		}
	}
	return "…"
}
