package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"path"
	"reflect"
	"strings"
	"time"

	"holdfast/health"
)

// writeStatusFields writes the table of /status fields.
func writeStatusFields(out *bytes.Buffer, source source) {
	out.WriteString("\n## Status fields\n\nThese are the fields of the JSON response of `/status`. Times are in RFC 3339 format and durations are in seconds. Fields marked `?` are omitted when empty.\n\n| field | type | meaning |\n|---|---|---|\n")
	t := fieldTable{out, source.fieldComments(), map[reflect.Type]string{}}
	t.write("", reflect.TypeFor[health.Status]())
}

// fieldTable writes a table row for each JSON field of a struct, recursively.
type fieldTable struct {
	*bytes.Buffer
	comments map[string]string
	written  map[reflect.Type]string // the path under which each type's fields were already listed
}

func (t fieldTable) write(prefix string, structType reflect.Type) {
	for i := range structType.NumField() {
		f := structType.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			t.write(prefix, f.Type)
			continue
		}
		if name == "" || name == "-" {
			continue
		}
		name = prefix + name
		inner, kind := f.Type, ""
		for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice && inner.PkgPath() == "" {
			if inner.Kind() == reflect.Slice {
				name += "[]"
			}
			inner = inner.Elem()
		}
		nested := inner.Kind() == reflect.Struct && strings.HasPrefix(inner.PkgPath(), "holdfast/")
		if !nested {
			kind = jsonType(inner)
		}
		displayName := name
		if options != "" {
			displayName += "?"
		}
		meaning := tableCell(t.comments[path.Base(structType.PkgPath())+"."+structType.Name()+"."+f.Name])
		firstPath := t.written[inner]
		if firstPath != "" {
			kind = "same as `" + firstPath + "`"
		}
		fmt.Fprintf(t, "| `%s` | %s | %s |\n", displayName, kind, meaning)
		if nested && firstPath == "" {
			t.written[inner] = name
			t.write(name+".", inner)
		}
	}
}

// jsonType describes how a type appears in JSON.
func jsonType(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case t.Implements(reflect.TypeFor[interface{ MarshalText() ([]byte, error) }]()):
		return "string"
	}
	switch t.Kind() {
	case reflect.Bool:
		return "boolean"
	case reflect.String:
		return "string"
	case reflect.Map:
		return "map of numbers"
	}
	return "number"
}

// fieldComments returns the comments of all struct fields, keyed by "package.Type.Field".
func (s source) fieldComments() map[string]string {
	all := map[string]string{}
	for dir, files := range s {
		for _, file := range files {
			ast.Inspect(file, func(n ast.Node) bool {
				spec, ok := n.(*ast.TypeSpec)
				if !ok {
					return true
				}
				if st, ok := spec.Type.(*ast.StructType); ok {
					for _, f := range st.Fields.List {
						for _, name := range f.Names {
							all[path.Base(dir)+"."+spec.Name.Name+"."+name.Name] = strings.TrimPrefix(f.Doc.Text()+f.Comment.Text(), name.Name+": ")
						}
					}
				}
				return true
			})
		}
	}
	return all
}
