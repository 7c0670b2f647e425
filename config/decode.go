package config

import (
	"encoding"
	"fmt"
	"net/netip"
	"reflect"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// yaml.v3 only parses the file; decoding is done here. The yaml.v3 decoder does not report key
// paths, mentions Go types in its errors, is not strict inside custom unmarshalers (Node.Decode
// starts a new decoder) and clears the defaults of list elements.

// decode decodes n, which appears on the given line, into v, which contains the default. A null
// keeps the default and counts as unset. The types in Config are not recursive, so a
// self-referencing anchor cannot cause infinite recursion.
func (ld *loader) decode(key string, line int, n *yaml.Node, v reflect.Value) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if isNull(n) {
		return
	}
	ld.origin[key] = lineLabel(line)
	if v.Kind() == reflect.Pointer { // an optional key, where nil means unset
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch t := v.Addr().Interface().(type) {
	case *netip.Addr: // its UnmarshalText supports no templates and has errors unsuitable for operators
		if text, ok := ld.expandedText(key, n); ok {
			ld.decodeIP(key, text, t)
		}
		return
	case *Command:
		ld.noExpand = true // variables are left for the command's own shell
		defer func() { ld.noExpand = false }()
		if n.Kind == yaml.ScalarNode {
			if text, ok := ld.scalarText(key, n); ok {
				*t = strings.Fields(text)
			}
			return
		}
	case encoding.TextUnmarshaler:
		if text, ok := ld.expandedText(key, n); ok {
			if err := t.UnmarshalText([]byte(text)); err != nil {
				ld.errorf(key, "%v", err)
			}
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		ld.decodeStruct(key, n, v)
	case reflect.Slice:
		ld.decodeList(key, n, v)
	case reflect.Map:
		ld.decodeMap(key, n, v)
	case reflect.String:
		if text, ok := ld.expandedText(key, n); ok {
			v.SetString(text)
		}
	case reflect.Bool:
		if ld.expandedScalar(key, n).Decode(v.Addr().Interface()) != nil {
			ld.errorf(key, "must be true or false")
		}
	case reflect.Int:
		if ld.expandedScalar(key, n).Decode(v.Addr().Interface()) != nil {
			ld.errorf(key, "must be a whole number")
		}
	}
}

func isNull(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" && n.Anchor == ""
}

func (ld *loader) decodeStruct(key string, n *yaml.Node, v reflect.Value) {
	names, fields := yamlFields(v)
	ld.forEachKey(key, n, func(name, value *yaml.Node) {
		path := fieldPath(key, name.Value)
		ld.keyLines[path] = name.Line
		switch field, known := fields[name.Value]; {
		case known && field.Type() == reflect.TypeFor[Secret]():
			ld.decodePassword(path, name, value, field.Addr().Interface().(*Secret))
		case known:
			ld.decode(path, name.Line, value, field)
		case fields["password"].IsValid() && !strings.Contains(name.Value, ":") && splitsPassword(n, name):
			ld.errorf(fieldPath(key, "password"), "is followed by a comma and an unknown key; if they are part of the password, "+msgQuotePassword)
		default:
			ld.origin[path] = lineLabel(name.Line)
			ld.errorf(path, "unknown key; valid keys here: %s", strings.Join(names, ", "))
		}
	})
}

func (ld *loader) decodeMap(key string, n *yaml.Node, v reflect.Value) {
	v.Set(reflect.MakeMap(v.Type()))
	ld.forEachKey(key, n, func(name, value *yaml.Node) {
		element := reflect.New(v.Type().Elem()).Elem()
		entry := name.Value
		if variableRef.MatchString(entry) {
			ld.origin[entryPath(key, entry)] = lineLabel(name.Line)
			entry, _ = ld.expandedText(entryPath(key, entry), name)
		}
		path := entryPath(key, entry)
		if v.MapIndex(reflect.ValueOf(entry)).IsValid() {
			ld.errorf(path, "duplicate key, set again on line %d", name.Line)
		}
		ld.decode(path, name.Line, value, element)
		v.SetMapIndex(reflect.ValueOf(entry), element)
	})
}

func (ld *loader) decodeList(key string, n *yaml.Node, v reflect.Value) {
	if n.Kind != yaml.SequenceNode {
		ld.errorf(key, "must be a list")
		return
	}
	v.Set(reflect.MakeSlice(v.Type(), len(n.Content), len(n.Content)))
	for i, item := range n.Content {
		if ld.valueCount++; ld.valueCount > maxValues {
			return
		}
		switch element := v.Index(i).Addr().Interface().(type) {
		case *Listener:
			*element = DefaultListener()
		case *VIP:
			*element = DefaultVIP()
		}
		ld.decode(elementPath(key, i), item.Line, item, v.Index(i))
	}
}

// forEachKey calls visit for each key of the mapping n. It reports duplicate and non-scalar keys as
// errors.
func (ld *loader) forEachKey(key string, n *yaml.Node, visit func(name, value *yaml.Node)) {
	if n.Kind != yaml.MappingNode {
		ld.errorf(key, "must be a mapping (key: value pairs)")
		return
	}
	firstLine := make(map[string]int)
	for i := 0; i < len(n.Content); i += 2 {
		if ld.valueCount++; ld.valueCount > maxValues {
			return
		}
		name, value := n.Content[i], n.Content[i+1]
		path := fieldPath(key, name.Value)
		switch line := firstLine[name.Value]; {
		case name.Kind != yaml.ScalarNode:
			path = fieldPath(key, "?")
			ld.origin[path] = lineLabel(name.Line)
			ld.errorf(path, "a key must be plain text")
		case line != 0:
			ld.origin[path] = lineLabel(name.Line)
			ld.errorf(path, "duplicate key, first set on line %d", line)
		default:
			firstLine[name.Value] = name.Line
			visit(name, value)
		}
	}
}

// scalarText returns the literal text of a scalar regardless of its YAML type, so that a password
// such as 0123 stays as written. Errors do not quote the value, which may be a password.
func (ld *loader) scalarText(key string, n *yaml.Node) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		ld.errorf(key, "must be a single value")
		return "", false
	}
	switch n.ShortTag() {
	case "!!str", "!!int", "!!float", "!!bool", "!!timestamp":
		return n.Value, true
	}
	ld.errorf(key, msgSpecialCharacter)
	return "", false
}

const msgSpecialCharacter = "begins with a character that has a special meaning in YAML; put quotes around the value"

// yamlFields returns the YAML keys of the struct v in declaration order, and its fields by key. It
// includes the fields of inlined structs.
func yamlFields(v reflect.Value) (names []string, fields map[string]reflect.Value) {
	fields = make(map[string]reflect.Value)
	for i := range v.NumField() {
		if !v.Type().Field(i).IsExported() {
			continue
		}
		name, option, _ := strings.Cut(v.Type().Field(i).Tag.Get("yaml"), ",")
		if option == "inline" {
			inner, innerFields := yamlFields(v.Field(i))
			names = append(names, inner...)
			for _, name := range inner {
				fields[name] = innerFields[name]
			}
			continue
		}
		names = append(names, name)
		fields[name] = v.Field(i)
	}
	return names, fields
}

// fieldPath returns the path of name under key. A name that cannot be a valid key is quoted, so
// that it is not mistaken for a path. Anything that looks like a value is cut off: YAML requires a
// space after the colon, so it parses {password:secret} as a single key.
func fieldPath(key, name string) string {
	if i := strings.IndexAny(name, ":= "); i > 0 {
		name = name[:i+1] + "..."
	}
	if name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz_") != "" {
		name = strconv.Quote(name)
	}
	if key == "" {
		return name
	}
	return key + "." + name
}

// elementPath returns the path of a list element.
func elementPath(key string, i int) string { return fmt.Sprintf("%s[%d]", key, i) }

// entryPath returns the path of a map entry.
func entryPath(key, name string) string {
	return key + "[" + strings.Trim(strconv.Quote(name), `"`) + "]"
}

func lineLabel(line int) string { return fmt.Sprintf("line %d", line) }
