package surface

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/rig"
)

const module = "holdfast"

// source is the type-checked code of one tree, without its tests and tools.
type source struct {
	public    []*types.Package           // the packages that other modules can import
	info      *types.Info                // for all packages linked into holdfast
	constants map[string]map[string]bool // string constants, by import path
	deps      map[string][]string        // by import path
}

// goCommand runs go with the flags that holdfast was built with, to reuse the build cache.
func goCommand(t *testing.T, dir, verb string, args ...string) []byte {
	t.Helper()
	trimpath := fmt.Sprint("-trimpath=", os.Getenv(rig.BinaryEnv) != "")
	cmd := exec.Command("go", append([]string{verb, trimpath, "-buildvcs=false"}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	return output(t, cmd)
}

func output(t *testing.T, cmd *exec.Cmd) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%.200s: %v\n%s", cmd, err, &stderr)
	}
	return out
}

type listedPackage struct {
	ImportPath, Name, Dir, Export string
	GoFiles, Deps                 []string
}

func goList(t *testing.T, dir string, args ...string) (all []listedPackage) {
	t.Helper()
	for d := json.NewDecoder(bytes.NewReader(goCommand(t, dir, "list", args...))); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all
}

func inModule(path string) bool   { return strings.HasPrefix(path+"/", module+"/") }
func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

func loadSource(t *testing.T, dir string) *source {
	args := []string{"-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles,Deps"}
	for _, p := range goList(t, dir, "-find", "-json=ImportPath", "./...") {
		if !isInternal(p.ImportPath) {
			args = append(args, p.ImportPath)
		}
	}
	packages := goList(t, dir, args...)
	exports := map[string]string{}
	for _, p := range packages {
		exports[p.ImportPath] = p.Export
	}
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })

	s := &source{
		info:      &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}},
		constants: map[string]map[string]bool{},
		deps:      map[string][]string{},
	}
	for _, p := range packages {
		if !inModule(p.ImportPath) {
			continue
		}
		files := parseFiles(t, fset, p)
		if _, err := (&types.Config{Importer: imports}).Check(p.ImportPath, fset, files, s.info); err != nil {
			t.Fatal(err)
		}
		s.deps[p.ImportPath], s.constants[p.ImportPath] = p.Deps, s.constantsIn(files)
		if p.Name != "main" && !isInternal(p.ImportPath) {
			// Imported, not the package checked above, so that each type exists only once.
			imported, err := imports.Import(p.ImportPath)
			must(t, err)
			s.public = append(s.public, imported)
		}
	}
	return s
}

// trackInTestCache makes "go test" discard its cached result when a file in dir changes. The test cache
// does not track files that child processes read.
func trackInTestCache(t *testing.T, dir string) {
	_, err := os.ReadDir(dir)
	must(t, err)
}

func parseFiles(t *testing.T, fset *token.FileSet, p listedPackage) (files []*ast.File) {
	trackInTestCache(t, p.Dir)
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		must(t, err)
		files = append(files, f)
	}
	return files
}

func (s *source) constantsIn(files []*ast.File) map[string]bool {
	found := map[string]bool{}
	for _, f := range files {
		for n := range ast.Preorder(f) {
			if e, ok := n.(ast.Expr); ok {
				if text, ok := s.stringValue(e); ok {
					found[text] = true
				}
			}
		}
	}
	return found
}

func (s *source) stringValue(e ast.Expr) (string, bool) {
	if v := s.info.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v), true
	}
	return "", false
}

// candidates returns the first submatch of pattern in each string constant of a package and its
// dependencies. Callers test each candidate to see whether holdfast recognizes it.
func (s *source) candidates(pkg, pattern string) []string {
	re, found := regexp.MustCompile(pattern), map[string]bool{}
	for _, path := range append([]string{module + "/" + pkg}, s.deps[module+"/"+pkg]...) {
		for text := range s.constants[path] {
			if m := re.FindStringSubmatch(text); m != nil {
				found[m[1]] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// eachCall visits the calls of named functions, methods and variables.
func (s *source) eachCall(visit func(callee types.Object, args []ast.Expr)) {
	for e := range s.info.Types {
		call, ok := e.(*ast.CallExpr)
		if !ok {
			continue
		}
		name, _ := call.Fun.(*ast.Ident)
		if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
			name = selector.Sel
		}
		if callee := s.info.Uses[name]; callee != nil && callee.Pkg() != nil {
			visit(callee, call.Args)
		}
	}
}
