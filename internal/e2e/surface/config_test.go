package surface

import (
	"go/ast"
	"go/types"
	"os/exec"
	"strings"
	"testing"
)

// listConfig lists configuration keys and environment variables. probe is the path of the helper in
// ./probe, built against the tree that is being listed.
func listConfig(t *testing.T, f facts, src *source, probe string) {
	cmd := exec.Command(probe, append([]string{"config"}, src.candidates("config", `^([a-z][a-z_-]*|HOLDFAST_[A-Z_]+)$`)...)...)
	cmd.Dir = t.TempDir()
	for line := range strings.Lines(string(output(t, cmd))) {
		f.add("%s", strings.TrimSpace(line))
	}

	// The remaining variables are found in the source, because they only have an effect under
	// systemd or as root.
	src.eachCall(func(callee types.Object, args []ast.Expr) {
		if name := strings.ToLower(callee.Name()); len(args) == 1 && (name == "getenv" || name == "lookupenv") {
			if variable, ok := src.stringValue(args[0]); ok && len(f.withPrefix("env "+variable+" sets ")) == 0 {
				f.add("env %s is read", variable)
			}
		}
	})
	for _, variable := range src.candidates("vip", `^(HOLDFAST_VIP_[A-Z_]+)(=|$)`) {
		f.add("env %s is given to notify commands", variable)
	}
}
