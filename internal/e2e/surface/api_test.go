package surface

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"iter"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// api describes the exported Go names. A type with aliases is always written under one name.
type api struct {
	exported []types.Object
	names    map[*types.TypeName]string // the name under which a defined type is written
	aliases  map[string]string          // how each alias is written
}

func newAPI(public []*types.Package) *api {
	a := &api{names: map[*types.TypeName]string{}, aliases: map[string]string{}}
	for _, p := range public {
		for _, name := range p.Scope().Names() {
			if obj := p.Scope().Lookup(name); obj.Exported() {
				a.exported = append(a.exported, obj)
				if t, ok := obj.(*types.TypeName); ok && !t.IsAlias() {
					a.names[t] = qualified(t)
				}
			}
		}
	}
	var aliases []*types.TypeName
	for _, obj := range a.exported {
		if t, ok := obj.(*types.TypeName); ok && t.IsAlias() {
			aliases = append(aliases, t)
			// An unexported or internal type is named after its first public alias.
			if n, ok := types.Unalias(t.Type()).(*types.Named); ok && n.Obj().Pkg() != nil && inModule(n.Obj().Pkg().Path()) && a.names[n.Obj()] == "" {
				a.names[n.Obj()] = qualified(t)
			}
		}
	}
	for _, t := range aliases {
		a.aliases[qualified(t)] = a.format(t.Type())
	}
	return a
}

func qualified(obj types.Object) string {
	if obj.Pkg() == nil {
		return obj.Name()
	}
	return strings.TrimPrefix(obj.Pkg().Path(), module+"/") + "." + obj.Name()
}

var typeName = regexp.MustCompile(`[\w/]+\.\w+`)

// resolve rewrites a line of a release's listing, replacing types that have since become aliases
// with their targets. It does not change the declared name or a constant's value.
func (a *api) resolve(line string) string {
	words := strings.SplitN(line, " ", 3)
	if words[0] != "go" || len(words) < 3 {
		return line
	}
	typ, _, _ := strings.Cut(words[2], " = ")
	resolved := typeName.ReplaceAllStringFunc(typ, func(name string) string {
		if target, ok := a.aliases[name]; ok {
			return target
		}
		return name
	})
	return "go " + words[1] + " " + resolved + words[2][len(typ):]
}

func (a *api) list(f facts) {
	for _, obj := range a.exported {
		name := qualified(obj)
		switch obj := obj.(type) {
		case *types.Const:
			f.add("go %s const %s = %s", name, a.format(obj.Type()), obj.Val().ExactString())
		case *types.Var:
			f.add("go %s var %s", name, a.format(obj.Type()))
		case *types.Func:
			f.add("go %s %s", name, a.format(obj.Type()))
		case *types.TypeName:
			a.listType(f, name, types.Unalias(obj.Type()))
		}
	}
}

func (a *api) listType(f facts, name string, t types.Type) {
	// An interface is one line: a new method breaks the types that implement it.
	underlying := "struct"
	if _, ok := t.Underlying().(*types.Struct); !ok {
		underlying = a.format(t.Underlying())
	}
	f.add("go %s type %s (%s)", name, a.format(t), underlying)
	if underlying == "struct" && types.Comparable(t) {
		f.add("go %s comparable", name)
	}
	for _, field := range fieldNames(t, map[types.Type]bool{}) {
		// The lookup drops fields that are hidden or ambiguous.
		obj, index, _ := types.LookupFieldOrMethod(t, true, nil, field)
		if v, ok := obj.(*types.Var); ok {
			f.add("go %s.%s field %s", name, field, a.format(v.Type()))
			if len(index) == 1 {
				f.add("go %s.%s allowed in a literal", name, field)
			}
			if a.format(v.Type()) == "private" { // its exported members can be used through the field
				a.listType(f, name+"."+field, v.Type())
			}
		}
	}
	for receiver, t := range map[string]types.Type{name: t, "(*" + name + ")": types.NewPointer(t)} {
		for m := range types.NewMethodSet(t).Methods() {
			if m.Obj().Exported() {
				f.add("go %s.%s %s", receiver, m.Obj().Name(), a.format(m.Type()))
			}
		}
	}
}

// fieldNames returns the exported fields of t and of everything that it embeds.
func fieldNames(t types.Type, seen map[types.Type]bool) (names []string) {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		t = p.Elem()
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || seen[s] {
		return nil
	}
	seen[s] = true
	for field := range s.Fields() {
		if field.Exported() {
			names = append(names, field.Name())
		}
		if field.Embedded() {
			names = append(names, fieldNames(field.Type(), seen)...)
		}
	}
	return names
}

// format writes a type without the names that callers cannot depend on.
func (a *api) format(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Basic:
		return types.Typ[t.Kind()].Name() // byte is uint8
	case *types.Named:
		name := a.names[t.Obj()]
		if p := t.Obj().Pkg(); name == "" && p != nil && inModule(p.Path()) {
			name = "private"
		} else if name == "" {
			name = qualified(t.Obj())
		}
		if t.TypeArgs().Len() > 0 {
			return name + "[" + join(t.TypeArgs().Types(), a.format) + "]"
		}
		return name + a.typeParams(t.TypeParams())
	case *types.TypeParam:
		return fmt.Sprint("T", t.Index())
	case *types.Pointer:
		return "*" + a.format(t.Elem())
	case *types.Slice:
		return "[]" + a.format(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), a.format(t.Elem()))
	case *types.Map:
		return "map[" + a.format(t.Key()) + "]" + a.format(t.Elem())
	case *types.Chan:
		return [...]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + a.format(t.Elem())
	case *types.Struct:
		return "struct{" + join(t.Fields(), func(v *types.Var) string { return v.Name() + " " + a.format(v.Type()) }) + "}"
	case *types.Interface:
		if !t.IsMethodSet() {
			return t.String()
		}
		return "interface{" + join(t.Methods(), func(m *types.Func) string {
			if !m.Exported() {
				return "private"
			}
			return m.Name() + " " + a.format(m.Type())
		}) + "}"
	case *types.Signature:
		variable := func(v *types.Var) string { return a.format(v.Type()) }
		params := join(t.Params().Variables(), variable)
		if t.Variadic() {
			params += "..."
		}
		text := "func" + a.typeParams(t.TypeParams()) + "(" + params + ")"
		if t.Results().Len() > 0 {
			text += " (" + join(t.Results().Variables(), variable) + ")"
		}
		return text
	}
	return t.String()
}

func (a *api) typeParams(list *types.TypeParamList) string {
	if list.Len() == 0 {
		return ""
	}
	return "[" + join(list.TypeParams(), func(p *types.TypeParam) string { return a.format(p.Constraint()) }) + "]"
}

func join[T any](items iter.Seq[T], format func(T) string) string {
	var texts []string
	for item := range items {
		texts = append(texts, format(item))
	}
	return strings.Join(texts, ", ")
}

func TestAPIChanges(t *testing.T) {
	listing := func(code string) (facts, *api) {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, "p.go", "package p; "+code, 0)
		must(t, err)
		p, err := new(types.Config).Check(module+"/p", fset, []*ast.File{file}, nil)
		must(t, err)
		f, a := facts{}, newAPI([]*types.Package{p})
		a.list(f)
		return f, a
	}
	const before = `type T struct{ A int; inner }; type inner struct{ B int }; func (T) M(n int) {}
		func F() *T { return nil }; type I interface{ M(int) }; const C = 1`
	release, _ := listing(before)
	for _, c := range []struct {
		edits  []string // pairs of old and new text
		broken string   // one of the lines that must be reported
	}{
		{[]string{"A int", "A, Added int", "n int", "renamed int", "inner", "renamed"}, ""},
		{[]string{"type T struct", "type T = U; type U struct", "(T)", "(U)", "*T", "*U"}, ""},
		{[]string{"type T struct", "type T = t; type t struct"}, ""},
		{[]string{"T", "U"}, "go p.T type p.T (struct)"},
		{[]string{"B int", "b int"}, "go p.T.B field int"},
		{[]string{"A int; inner", "inner", "B int", "A, B int"}, "go p.T.A allowed in a literal"},
		{[]string{"A int", "A int; list []int"}, "go p.T comparable"},
		{[]string{"(T)", "(*T)"}, "go p.T.M func(int)"},
		{[]string{"F()", "F(...int)"}, "go p.F func() (*p.T)"},
		{[]string{"M(int)", "M(int); N()"}, "go p.I type p.I (interface{M func(int)})"},
		{[]string{"C = 1", "C = 2"}, "go p.C const untyped int = 1"},
	} {
		current, a := listing(strings.NewReplacer(c.edits...).Replace(before))
		broken := slices.DeleteFunc(release.sorted(), func(line string) bool { return current[a.resolve(line)] })
		if c.broken == "" && len(broken) > 0 || c.broken != "" && !slices.Contains(broken, c.broken) {
			t.Errorf("%q breaks %q, want %q", c.edits, broken, c.broken)
		}
	}
}
