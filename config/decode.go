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

// The file is parsed by yaml.v3 and decoded here. Its own decoder knows no
// paths, speaks of Go types, forgets to be strict inside custom hooks
// (Node.Decode starts a new decoder) and clears the defaults of list elements.

// decode sets v, which holds its default, from n, given in this line. A null
// leaves the default and counts as not given. The types of a Config do not
// contain themselves, so an anchor inside its own value cannot make this
// endless.
func (d *loader) decode(key string, line int, n *yaml.Node, v reflect.Value) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if isNull(n) {
		return
	}
	d.origin[key] = lineLabel(line)
	if v.Kind() == reflect.Pointer { // a key whose absence differs from every value
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch t := v.Addr().Interface().(type) {
	case *netip.Addr: // its own text form knows neither templates nor operators
		if text, ok := d.expandedText(key, n); ok {
			d.decodeIP(key, text, t)
		}
		return
	case *Command:
		d.noExpand = true // its variables are those of the command's own shell
		defer func() { d.noExpand = false }()
		if n.Kind == yaml.ScalarNode {
			if text, ok := d.scalarText(key, n); ok {
				*t = strings.Fields(text)
			}
			return
		}
	case encoding.TextUnmarshaler:
		if text, ok := d.expandedText(key, n); ok {
			if err := t.UnmarshalText([]byte(text)); err != nil {
				d.errorf(key, "%v", err)
			}
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		d.decodeStruct(key, n, v)
	case reflect.Slice:
		d.decodeList(key, n, v)
	case reflect.Map:
		d.decodeMap(key, n, v)
	case reflect.String:
		if text, ok := d.expandedText(key, n); ok {
			v.SetString(text)
		}
	case reflect.Bool:
		if d.expandedScalar(key, n).Decode(v.Addr().Interface()) != nil {
			d.errorf(key, "must be true or false")
		}
	case reflect.Int:
		if d.expandedScalar(key, n).Decode(v.Addr().Interface()) != nil {
			d.errorf(key, "must be a whole number")
		}
	}
}

func isNull(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" && n.Anchor == ""
}

func (d *loader) decodeStruct(key string, n *yaml.Node, v reflect.Value) {
	names, fields := yamlFields(v)
	d.forEachKey(key, n, func(name, value *yaml.Node) {
		path := fieldPath(key, name.Value)
		d.keyLines[path] = name.Line
		switch field, known := fields[name.Value]; {
		case known && field.Type() == reflect.TypeFor[Secret]():
			d.decodePassword(path, name, value, field.Addr().Interface().(*Secret))
		case known:
			d.decode(path, name.Line, value, field)
		case fields["password"].IsValid() && !strings.Contains(name.Value, ":") && splitsPassword(n, name):
			d.errorf(fieldPath(key, "password"), "is followed by a comma and an unknown key; if they are part of it, "+msgQuotePassword)
		default:
			d.origin[path] = lineLabel(name.Line)
			d.errorf(path, "there is no such key; known here: %s", strings.Join(names, ", "))
		}
	})
}

func (d *loader) decodeMap(key string, n *yaml.Node, v reflect.Value) {
	v.Set(reflect.MakeMap(v.Type()))
	d.forEachKey(key, n, func(name, value *yaml.Node) {
		element := reflect.New(v.Type().Elem()).Elem()
		entry := name.Value
		if variableRef.MatchString(entry) {
			d.origin[entryPath(key, entry)] = lineLabel(name.Line)
			entry, _ = d.expandedText(entryPath(key, entry), name)
		}
		path := entryPath(key, entry)
		if v.MapIndex(reflect.ValueOf(entry)).IsValid() {
			d.errorf(path, "given twice, again in line %d", name.Line)
		}
		d.decode(path, name.Line, value, element)
		v.SetMapIndex(reflect.ValueOf(entry), element)
	})
}

func (d *loader) decodeList(key string, n *yaml.Node, v reflect.Value) {
	if n.Kind != yaml.SequenceNode {
		d.errorf(key, "must be a list")
		return
	}
	v.Set(reflect.MakeSlice(v.Type(), len(n.Content), len(n.Content)))
	for i, item := range n.Content {
		if d.valueCount++; d.valueCount > maxValues {
			return
		}
		switch element := v.Index(i).Addr().Interface().(type) {
		case *Listener:
			*element = DefaultListener()
		case *VIP:
			*element = DefaultVIP()
		}
		d.decode(elementPath(key, i), item.Line, item, v.Index(i))
	}
}

// forEachKey calls put for every key of the mapping n. A key that is given twice
// or is no text is a fault.
func (d *loader) forEachKey(key string, n *yaml.Node, visit func(name, value *yaml.Node)) {
	if n.Kind != yaml.MappingNode {
		d.errorf(key, "must be a mapping, lines of key: value")
		return
	}
	firstLine := make(map[string]int)
	for i := 0; i < len(n.Content); i += 2 {
		if d.valueCount++; d.valueCount > maxValues {
			return
		}
		name, value := n.Content[i], n.Content[i+1]
		path := fieldPath(key, name.Value)
		switch line := firstLine[name.Value]; {
		case name.Kind != yaml.ScalarNode:
			path = fieldPath(key, "?")
			d.origin[path] = lineLabel(name.Line)
			d.errorf(path, "a key must be plain text")
		case line != 0:
			d.origin[path] = lineLabel(name.Line)
			d.errorf(path, "given twice, before in line %d", line)
		default:
			firstLine[name.Value] = name.Line
			visit(name, value)
		}
	}
}

// scalarText is what stands in a scalar, however YAML would read it: a password of
// 0123 stays as it is written. The fault does not repeat the value: it may be
// one.
func (d *loader) scalarText(key string, n *yaml.Node) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.errorf(key, "must be a single value")
		return "", false
	}
	switch n.ShortTag() {
	case "!!str", "!!int", "!!float", "!!bool", "!!timestamp":
		return n.Value, true
	}
	d.errorf(key, msgSpecialCharacter)
	return "", false
}

const msgSpecialCharacter = "begins with a character that has a special meaning in YAML; put quotes around the value"

// yamlFields gives v's fields by their keys, those of inlined structs included,
// and the keys in the order of the fields.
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

// fieldPath is the path of name under key. A name that no key of ours could
// have is quoted, lest it pass for a path of its own; and without what may have been meant for
// the value: {password:secret} is a key, since YAML wants a space after the colon.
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

// elementPath is the path of an element of a list.
func elementPath(key string, i int) string { return fmt.Sprintf("%s[%d]", key, i) }

// entryPath is the path of an entry of a map.
func entryPath(key, name string) string {
	return key + "[" + strings.Trim(strconv.Quote(name), `"`) + "]"
}

func lineLabel(line int) string { return fmt.Sprintf("line %d", line) }
