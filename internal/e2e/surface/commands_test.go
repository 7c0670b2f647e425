package surface

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/rig"
)

// binary is a built holdfast executable.
type binary struct {
	path       string
	unusedAddr string // an address on which nothing listens
}

// run returns the exit code and the standard output of a command.
func (bin binary) run(t *testing.T, args ...string) (code int, stdout string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin.path, args...)
	// No command may reach a holdfast on the default port. A program built with -race would
	// otherwise sleep for a second when it exits.
	cmd.Env = []string{"GORACE=atexit_sleep_ms=0"}
	if !slices.Contains(args, "-c") {
		cmd.Env = append(cmd.Env, "HOLDFAST_HEALTH="+bin.unusedAddr)
	}
	out, err := cmd.Output()
	if exit := new(exec.ExitError); err != nil && (!errors.As(err, &exit) || !exit.Exited()) {
		t.Fatalf("%s: %v", cmd, err)
	}
	return cmd.ProcessState.ExitCode(), string(out)
}

// listCommands lists the subcommands and their flags. A subcommand or flag exists if holdfast
// accepts it when followed by -h. Candidates come from the help text and from known, because the
// help may omit deprecated ones.
func listCommands(t *testing.T, f facts, src *source, bin binary, known map[string][]string) {
	_, help := bin.run(t, "help")
	names := slices.AppendSeq(regexp.MustCompile(`[a-z][a-z-]+`).FindAllString(help, -1), maps.Keys(known))
	slices.Sort(names)
	flags := declaredFlags(src)
	for _, name := range slices.Compact(names) {
		code, help := bin.run(t, name, "-h")
		if code != 0 || name == "help" || name[0] == '-' {
			continue
		}
		f.add("command %s", name)
		for flag, declarations := range flags {
			if !strings.Contains(help, "-"+flag) && !slices.Contains(known[name], "-"+flag) {
				continue
			}
			if code, _ := bin.run(t, name, "-"+flag+"="+declarations[0].value, "-h"); code != 0 {
				continue
			}
			// Commands may declare the same flag name differently. The usage text identifies this
			// command's declaration.
			matching := slices.DeleteFunc(slices.Clone(declarations), func(d flagDecl) bool { return !strings.Contains(normalizeUsage(help), normalizeUsage(d.usage)) })
			if len(matching) == 0 {
				matching = declarations
			}
			for _, d := range matching {
				f.add("flag %s -%s %s default %q", name, flag, d.kind, d.value)
			}
		}
	}
}

func normalizeUsage(text string) string {
	return strings.ToLower(strings.Join(strings.Fields(strings.ReplaceAll(text, "`", "")), ""))
}

type flagDecl struct{ kind, value, usage string }

var flagFuncName = regexp.MustCompile(`^(Bool|Duration|Float64|Int|Int64|String|Uint|Uint64)(Var)?$`)

// declaredFlags returns all flag declarations in the source, by flag name.
func declaredFlags(src *source) map[string][]flagDecl {
	flags := map[string][]flagDecl{}
	src.eachCall(func(callee types.Object, args []ast.Expr) {
		m := flagFuncName.FindStringSubmatch(callee.Name())
		if callee.Pkg().Path() != "flag" || m == nil || len(args) < 3 {
			return
		}
		args = args[len(args)-3:]
		name, ok := src.stringValue(args[0])
		value := src.info.Types[args[1]].Value
		if !ok || value == nil {
			return
		}
		d := flagDecl{kind: strings.ToLower(m[1]), value: fmt.Sprint(constant.Val(value))}
		if d.kind == "duration" {
			n, _ := strconv.ParseInt(d.value, 10, 64) // a constant of type time.Duration
			d.value = time.Duration(n).String()
		}
		d.usage, _ = src.stringValue(args[2])
		flags[name] = append(flags[name], d)
	})
	return flags
}
