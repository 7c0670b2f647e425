package config

import (
	"encoding"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// yaml.v3 only parses the file; decoding is done here, for variables and flags too. The yaml.v3
// decoder does not report key paths, mentions Go types in its errors, is not strict inside custom
// unmarshalers (Node.Decode starts a new decoder) and clears the defaults of list elements.

// decode decodes n into v, which contains the default. origin is the line, variable or flag that n
// comes from. A null keeps the default and counts as unset. The types in Config are not recursive,
// so a self-referencing anchor cannot cause infinite recursion.
func (ld *loader) decode(key, origin string, n *yaml.Node, v reflect.Value) {
	if n = resolveAlias(n); isNull(n) {
		return
	}
	ld.setOrigin(key, origin)
	if v.Kind() == reflect.Pointer { // an optional key, where nil means unset
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	switch t := v.Addr().Interface().(type) {
	case *Command:
		ld.decodeCommand(key, n, t)
		return
	case *int:
		if ld.decodeYAMLInt(key, n, t) {
			return
		}
	}
	switch {
	case isSection(v.Type()):
		ld.decodeStruct(key, n, v)
	case v.Kind() == reflect.Slice:
		ld.decodeList(key, n, v)
	case v.Kind() == reflect.Map:
		ld.decodeMap(key, n, v)
	default:
		if text, ok := ld.expandedText(key, n); ok {
			ld.setScalar(key, text, v)
		}
	}
}

// isSection reports whether t is written as a mapping with fixed keys.
func isSection(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && !reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" && n.Anchor == ""
}

func (ld *loader) decodeStruct(key string, n *yaml.Node, v reflect.Value) {
	names, fields := yamlFields(v)
	if n.Kind != yaml.MappingNode {
		ld.decodeSwitch(key, n, names, fields["enabled"])
		return
	}
	decodeKey := func(name string, nameNode, value *yaml.Node) {
		path, field, problem := fieldPath(key, name), fields[name], ""
		if !field.IsValid() {
			ld.spend(len(knownKeys)) // the advice is slow to find
			path, field, problem = findKey(key, v, name)
		}
		switch {
		case problem == "":
			ld.decodeField(path, nameNode, value, field)
		case key == "" && (strings.HasPrefix(name, "x-") || ld.aliased[value]): // a place for anchors, as in Compose files
		case !strings.Contains(name, ":") && ld.spend(len(n.Content)) && splitPassword(n, nameNode) != "":
			path, _, _ = findKey(key, v, splitPassword(n, nameNode))
			ld.errorf(path, "is followed by a comma and an unknown key; if they are part of the password, "+msgQuotePassword)
		default:
			ld.origin[path] = lineLabel(nameNode.Line)
			ld.errorf(path, "%s", problem)
		}
	}
	var indexed []func() // a key such as listeners[0].mode may precede its list
	ld.forEachKey(key, n, func(name string) string { return standardName(names, name) }, func(name string, nameNode, value *yaml.Node) {
		if strings.Contains(name, "[") {
			indexed = append(indexed, func() { decodeKey(name, nameNode, value) })
		} else {
			decodeKey(name, nameNode, value)
		}
	})
	for _, decode := range indexed {
		decode()
	}
}

// decodeField decodes value into the field of key. With dotted keys, a file can name a key in several
// places. That adds to a section, and is an error for any other key.
func (ld *loader) decodeField(key string, nameNode, value *yaml.Node, field reflect.Value) {
	if isSection(field.Type()) {
		ld.keyLines[key] = nameNode.Line
	} else if !ld.claimKey(key, nameNode.Line) {
		return
	}
	if password, ok := field.Addr().Interface().(*Secret); ok {
		ld.decodePassword(key, nameNode, value, password)
	} else {
		ld.decode(key, lineLabel(nameNode.Line), value, field)
	}
}

// claimKey records the line of a key. It reports an error and returns false if the key already has one.
func (ld *loader) claimKey(key string, line int) bool {
	if other := ld.keyLines[key]; other != 0 {
		ld.origin[key] = lineLabel(max(line, other))
		ld.errorf(key, msgDuplicateKey, min(line, other))
		return false
	}
	ld.keyLines[key] = line
	return true
}

const msgDuplicateKey = "duplicate key, first set on line %d; remove one"

// decodeSwitch decodes a section that is written as a single value, like tls: true. enabled is the
// section's key of that name, if it has one.
func (ld *loader) decodeSwitch(key string, n *yaml.Node, names []string, enabled reflect.Value) {
	if n.Kind == yaml.ScalarNode && enabled.IsValid() {
		if text, ok := ld.expandedText(key, n); ok && ld.claimKey(key+".enabled", ld.keyLines[key]) {
			ld.origin[key+".enabled"] = ld.origin[key]
			ld.setScalar(key, text, enabled)
		}
		return
	}
	if n.Kind == yaml.ScalarNode && strings.HasSuffix(key, ".tls") { // a listener's TLS is on if it has a certificate
		text, _ := ld.expandedText(key, n)
		if on, ok := parseBool(trimValue(text)); on || !ok {
			ld.errorf(key, "needs a certificate; write tls: {cert_file: FILE, key_file: FILE}")
		}
		ld.origin[key+".enabled"] = ld.origin[key]
		return
	}
	if name, _, ok := strings.Cut(n.Value, ":"); ok && slices.Contains(names, name) {
		ld.errorf(key, "must be a mapping (key: value pairs); add a space after the colon of %s", name)
	}
	ld.errorf(key, "must be a mapping (key: value pairs); valid keys here: %s", strings.Join(names, ", "))
}

func (ld *loader) decodeMap(key string, n *yaml.Node, v reflect.Value) {
	if n.Kind != yaml.MappingNode {
		ld.errorf(key, "must be a mapping (key: value pairs)")
		return
	}
	v.Set(reflect.MakeMap(v.Type()))
	ld.forEachKey(key, n, strings.TrimSpace, func(entry string, name, value *yaml.Node) {
		element := reflect.New(v.Type().Elem()).Elem()
		if variableRef.MatchString(entry) {
			ld.origin[entryPath(key, entry)] = lineLabel(name.Line)
			entry, _ = ld.expandedText(entryPath(key, entry), name)
		}
		path := entryPath(key, entry)
		if v.MapIndex(reflect.ValueOf(entry)).IsValid() {
			ld.errorf(path, "duplicate key, set again on line %d; remove one", name.Line)
		}
		ld.decode(path, lineLabel(name.Line), value, element)
		v.SetMapIndex(reflect.ValueOf(entry), element)
	})
}

// decodeList decodes a list, or a single element without one. An element that is text may contain
// several values.
func (ld *loader) decodeList(key string, n *yaml.Node, v reflect.Value) {
	items := n.Content
	if n.Kind != yaml.SequenceNode {
		items = []*yaml.Node{n}
	}
	v.Set(reflect.MakeSlice(v.Type(), 0, len(items)))
	add := func() reflect.Value {
		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
		element := v.Index(v.Len() - 1)
		switch element := element.Addr().Interface().(type) {
		case *Listener:
			*element = DefaultListener()
		case *VIP:
			*element = DefaultVIP()
		}
		return element
	}
	for _, item := range items {
		if item.Kind == yaml.AliasNode && isSection(v.Type().Elem()) {
			ld.spend(slowValueSize)
		}
		if item != n && !ld.spendValue(item) { // n itself has been counted with its key
			return
		}
		path, origin := elementPath(key, v.Len()), ld.origin[key]
		if item.Line != 0 {
			origin = lineLabel(item.Line)
		}
		if item = resolveAlias(item); item.Kind != yaml.ScalarNode || isNull(item) || isSection(v.Type().Elem()) {
			ld.decode(path, origin, item, add())
			continue
		}
		ld.origin[path] = origin
		text, _ := ld.expandedText(path, item)
		if ld.splitLists[text] == nil {
			ld.splitLists[text] = splitList(text)
		}
		hasVariable := variableRef.MatchString(item.Value)
		for _, value := range ld.splitLists[text] {
			if !ld.spendValue() {
				return
			}
			path = elementPath(key, v.Len())
			if ld.origin[path] = origin; hasVariable {
				ld.redactExpansion(path, item.Value, value)
			}
			ld.setScalar(path, value, add())
		}
	}
}

var (
	// listValue matches one value of a list. An address template may contain separators.
	listValue = regexp.MustCompile(`(?s)(?:\{\{.*?\}\}|[^\s\p{Z},;])+`)
	// bracketedList matches a list as JSON and Helm write it into a variable, or an IPv6 address.
	bracketedList = regexp.MustCompile(`^\[([^\[\]]*)\]$`)
	// spacedPort matches "host 6379", as in redis.conf, and "host: 6379".
	spacedPort = regexp.MustCompile(`((?:^|[\s,;])(?:[\w.-]*[A-Za-z.][\w-]*|\[[\w:.%]+\])):?[ \t]+(\d+)([\s,;]|$)`)
)

// splitList splits text at commas, semicolons and spaces. It returns at least one value.
func splitList(text string) []string {
	if !strings.Contains(text, "{{") {
		text = trimValue(text)
		if m := bracketedList.FindStringSubmatch(text); m != nil && !isIP(m[1]) {
			text = m[1]
		}
		text = joinPorts(joinPorts(text)) // one pass skips a host that directly follows a match
	}
	var values []string
	for _, value := range listValue.FindAllString(text, -1) {
		if value = trimValue(value); value != "" {
			values = append(values, value)
		}
	}
	if len(values) == 0 {
		return []string{""}
	}
	return values
}

func joinPorts(text string) string { return spacedPort.ReplaceAllString(text, "$1:$2$3") }

// decodeCommand decodes a list of arguments, or a string that is split at spaces. Variables are left
// for the command's own shell.
func (ld *loader) decodeCommand(key string, n *yaml.Node, command *Command) {
	if n.Kind == yaml.MappingNode {
		ld.errorf(key, "must be a list")
		return
	}
	if n.Kind == yaml.ScalarNode {
		text, _ := ld.scalarText(key, n)
		*command = strings.Fields(text)
		ld.valueCount += len(*command)
		if strings.ContainsFunc(text, isQuote) {
			ld.warn(key, `is split at every space, and its quotes are passed to the program; write a list instead, like [/bin/echo, "two words"]`)
		}
		return
	}
	*command = make(Command, len(n.Content))
	for i, item := range n.Content {
		if !ld.spendValue(item) {
			return
		}
		if item = resolveAlias(item); !isNull(item) {
			ld.origin[elementPath(key, i)] = lineLabel(item.Line)
			(*command)[i], _ = ld.scalarText(elementPath(key, i), item)
		}
	}
}

// forEachKey calls visit for each key of the mapping n, including those that it merges in with <<.
// standardize maps the spellings of a key to one name. Duplicate and non-scalar keys are errors.
func (ld *loader) forEachKey(key string, n *yaml.Node, standardize func(string) string, visit func(name string, nameNode, value *yaml.Node)) {
	keyError := func(name string, line int, format string, args ...any) {
		ld.origin[fieldPath(key, name)] = lineLabel(line)
		ld.errorf(fieldPath(key, name), format, args...)
	}
	visited, merged := make(map[string]bool), make(map[*yaml.Node]bool)
	var walk func(n *yaml.Node)
	walk = func(n *yaml.Node) {
		merged[n] = true
		firstLine := make(map[string]int)
		var sources []*yaml.Node
		for i := 0; i < len(n.Content); i += 2 {
			nameNode, value := n.Content[i], n.Content[i+1]
			if !ld.spendValue(nameNode, value) {
				return
			}
			switch name := standardize(nameNode.Value); {
			case nameNode.Kind != yaml.ScalarNode:
				keyError("?", nameNode.Line, "a key must be plain text; put quotes around a value that begins with [ or {")
			case nameNode.ShortTag() == "!!merge" && resolveAlias(value).Kind == yaml.SequenceNode:
				sources = append(sources, resolveAlias(value).Content...)
				ld.valueCount += len(resolveAlias(value).Content)
			case nameNode.ShortTag() == "!!merge":
				sources = append(sources, value)
			case firstLine[name] != 0 && strings.Contains(name, ".") && key != "sentinel.address_map":
				visit(name, nameNode, value) // reports the duplicate under its path
			case firstLine[name] != 0:
				keyError(name, nameNode.Line, msgDuplicateKey, firstLine[name])
			default:
				if firstLine[name] = nameNode.Line; !visited[name] { // the first mapping that has a key wins
					visited[name] = true
					visit(name, nameNode, value)
				}
			}
		}
		for _, source := range sources {
			if mapping := resolveAlias(source); mapping.Kind != yaml.MappingNode {
				keyError("<<", source.Line, "must refer to a mapping, like <<: *defaults")
			} else if !merged[mapping] {
				walk(mapping)
			}
		}
	}
	walk(n)
}

// scalarText returns the literal text of a scalar regardless of its YAML type, so that a password
// such as 0123 stays as written. Errors do not quote the value, which may be a password.
func (ld *loader) scalarText(key string, n *yaml.Node) (string, bool) {
	if n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, func(n *yaml.Node) bool { return n.Value == "host" || n.Value == "port" }) {
		ld.errorf(key, "has no keys host and port; write host:port as a single value")
		return "", false
	}
	if n.Kind != yaml.ScalarNode {
		ld.errorf(key, `must be a single value; put quotes around one that begins with [ or {, or contains ": "`)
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
	if name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz_0") != "" {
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

// isLine reports whether an origin is a line of the file, and not a flag or variable.
func isLine(origin string) bool { return strings.HasPrefix(origin, "line ") }
