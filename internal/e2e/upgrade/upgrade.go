// Package upgrade checks that this tree is compatible with earlier releases. Its tests reload
// between their binaries. Its functions are helpers for the tests of the handover format in other
// packages.
package upgrade

import (
	"bytes"
	"encoding"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Releases are the commits that use version 1 of the handover format, oldest first.
var Releases = []string{"8f31a87", "6eed6d8"}

// Golden runs test as a subtest for each named value in testdata/<release>/<file>, which that
// release encoded. Each value must have a sample of the same name, and each sample a value. A sample
// whose name begins with "<release>/" was added by that release, so earlier ones have no value for it.
func Golden[S any](t *testing.T, file string, samples map[string]S, test func(t *testing.T, sample S, golden []byte)) {
	t.Helper()
	for i, release := range Releases {
		known := maps.Clone(samples)
		maps.DeleteFunc(known, func(name string, _ S) bool {
			addedBy, _, _ := strings.Cut(name, "/")
			return slices.Index(Releases, addedBy) > i
		})
		t.Run(release, func(t *testing.T) { checkGoldenFile(t, filepath.Join("testdata", release, file), known, test) })
	}
}

func checkGoldenFile[S any](t *testing.T, file string, samples map[string]S, test func(t *testing.T, sample S, golden []byte)) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		name, quoted, _ := strings.Cut(strings.TrimSpace(line), " ")
		golden, err := strconv.Unquote(quoted)
		if err != nil {
			t.Fatalf("%s: %s: %v", file, name, err)
		}
		sample, ok := samples[name]
		if !ok {
			t.Errorf("%s: no sample for %s", file, name)
			continue
		}
		seen[name] = true
		t.Run(name, func(t *testing.T) { test(t, sample, []byte(golden)) })
	}
	for name := range samples {
		if !seen[name] {
			t.Errorf("%s: no value for %s", file, name)
		}
	}
}

// CheckJSON checks that got has every key of golden, in the same case and with the same value.
// Objects may have more keys, which an earlier release ignores.
func CheckJSON(t *testing.T, got, golden []byte) {
	t.Helper()
	decode := func(b []byte) (v any) {
		d := json.NewDecoder(bytes.NewReader(b))
		d.UseNumber()
		if err := d.Decode(&v); err != nil {
			t.Fatalf("%q: %v", b, err)
		}
		return v
	}
	if !containsJSON(decode(got), decode(golden)) {
		t.Errorf("encoded as\n%s\nbut the release wrote\n%s", got, golden)
	}
}

func containsJSON(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		got, ok := got.(map[string]any)
		for key, w := range want {
			if g, has := got[key]; !has || !containsJSON(g, w) {
				return false
			}
		}
		return ok
	case []any:
		got, ok := got.([]any)
		return ok && slices.EqualFunc(got, want, containsJSON)
	}
	return got == want
}

// CheckJSONTags checks that each exported field of these values, at any depth, has an explicit JSON
// key.
func CheckJSONTags(t *testing.T, values ...any) {
	t.Helper()
	seen := map[reflect.Type]bool{}
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		if seen[typ] || typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
			return
		}
		seen[typ] = true
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			check(typ.Elem())
		case reflect.Struct:
			for f := range typ.Fields() {
				key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				switch {
				case f.Anonymous && f.Type.Kind() == reflect.Struct: // its fields are promoted
				case !f.IsExported() || key == "-":
					continue
				case key == "":
					t.Errorf("%v.%s has no explicit JSON key", typ, f.Name)
				}
				check(f.Type)
			}
		}
	}
	for _, v := range values {
		check(reflect.TypeOf(v))
	}
}

// CheckConstValues checks the const blocks of the calling package that declare a constant of the
// type of one of these values. Each constant in them must be a literal, and no two may be equal.
func CheckConstValues(t *testing.T, values ...any) {
	t.Helper()
	blocks := constBlocks(t)
	for _, v := range values {
		typ := reflect.TypeOf(v).Name()
		names := map[uint64]string{}
		for _, block := range blocks {
			if !slices.ContainsFunc(block, func(c *ast.ValueSpec) bool {
				id, ok := c.Type.(*ast.Ident)
				return ok && (id.Name == typ || id.Name == "byte" && typ == "uint8")
			}) {
				continue
			}
			for _, c := range block {
				name := c.Names[0].Name
				n, ok := literalValue(c)
				switch {
				case !ok:
					t.Errorf("%s has no explicit number", name)
				case names[n] != "":
					t.Errorf("%s and %s are both %d", names[n], name, n)
				default:
					names[n] = name
				}
			}
		}
		if len(names) == 0 {
			t.Errorf("no constants of type %s", typ)
		}
	}
}

func literalValue(c *ast.ValueSpec) (n uint64, ok bool) {
	if len(c.Values) != 1 {
		return 0, false
	}
	lit, ok := c.Values[0].(*ast.BasicLit)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(lit.Value, 0, 64)
	return n, err == nil
}

// constBlocks returns the const declarations in the current directory, without those of tests.
func constBlocks(t *testing.T) (blocks [][]*ast.ValueSpec) {
	t.Helper()
	names, _ := filepath.Glob("*.go") // the pattern is valid
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.CONST {
				var block []*ast.ValueSpec
				for _, spec := range decl.Specs {
					block = append(block, spec.(*ast.ValueSpec))
				}
				blocks = append(blocks, block)
			}
		}
	}
	return blocks
}
