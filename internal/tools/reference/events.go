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

// logEvent describes a log line by the constant part of its message, its levels and its keys.
type logEvent struct {
	pkg     string
	levels  []string
	message string
	keys    []string
}

// writeEvents writes the table of log events.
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
	out.WriteString("\n## Log events\n\nEach event is one log line with `level`, `time`, `message` and the keys listed below. An ellipsis marks variable text. ")
	out.WriteString("Events from `sentinel` also have a `master` or `sentinel` key. Events from `vip` also have `vip`, `interface` and `router_id`. ")
	out.WriteString("Two kinds of events have no fixed text and are not in the table: a trouble, with the keys `trouble` and `since`, ")
	out.WriteString("and a change of the VRRP state, with `state`, `priority` and `addresses`. ")
	out.WriteString("`not_logged` is the number of similar events suppressed since the last one was logged. ")
	out.WriteString("Durations are in milliseconds, under keys that end in `_ms`; `after`, `at_most`, `longest_wait`, `within`, `took_s` and `unserved_s` are deprecated copies in other units. ")
	out.WriteString("`why` is deprecated and has the same value as `reason`.\n\n| package | level | message | keys |\n|---|---|---|---|\n")
	for _, e := range all {
		fmt.Fprintf(out, "| `%s` | %s | %s | %s |\n", e.pkg, strings.Join(e.levels, ", "), tableCell(e.message), codeList(e.keys))
	}
}

// findEvents returns the events that a function logs, or passes to its caller to log.
func findEvents(pkg string, f *ast.FuncDecl) (all []logEvent) {
	durationKeys := map[ast.Expr][]string{} // by the queueLog call that setDuration is chained to
	ast.Inspect(f.Body, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		receiver, method := methodCall(call)
		e := logEvent{pkg: pkg}
		switch {
		case method == "setDuration" && len(call.Args) == 2: // visited before its receiver
			durationKeys[receiver] = []string{stringLiteral(call.Args[0])}
		case method == "Msg" && len(call.Args) == 1:
			e.message = messageTemplate(call.Args[0])
			e.addFromChain(receiver)
			if name, ok := chainRoot(receiver).(*ast.Ident); ok {
				e.addFromAssignments(f, name.Name)
			}
		case method == "queueLog" && len(call.Args) > 2 && stringLiteral(call.Args[1]) != "": // logged by sentinel's state machine
			e.message, e.keys = messageTemplate(call.Args[2]), durationKeys[call]
			e.levels = []string{map[string]string{"levelWarn": "warn", "levelInfo": "info"}[fmt.Sprint(call.Args[0])]}
		case method == "warnRateLimited" && len(call.Args) == 2: // logged by the migrator
			e.message, e.levels, e.keys = messageTemplate(call.Args[1]), []string{"warn"}, []string{"address", "reason"}
		case method == "raiseAlarm" && len(call.Args) == 2: // logged by vip's state machine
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

// addFromChain records the level and keys of a call chain such as log.Warn().Str("key", value).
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

// isLogger reports whether x is named log. This distinguishes a logger's Error method from an
// error's.
func isLogger(x ast.Expr) bool {
	if selector, ok := x.(*ast.SelectorExpr); ok {
		x = selector.Sel
	}
	return fmt.Sprint(x) == "log"
}

// addFromAssignments records the levels and keys from all assignments to the variable that stores
// the event.
func (e *logEvent) addFromAssignments(f *ast.FuncDecl, variable string) {
	ast.Inspect(f.Body, func(n ast.Node) bool {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == 1 && len(a.Rhs) == 1 && fmt.Sprint(a.Lhs[0]) == variable {
			e.addFromChain(a.Rhs[0])
		}
		return true
	})
}

// chainRoot returns the expression at the start of a call chain.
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

// messageTemplate returns the constant text of a string expression, with an ellipsis for each
// variable part.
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
