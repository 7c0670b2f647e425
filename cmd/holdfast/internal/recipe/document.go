package recipe

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"

	"holdfast/config"
	"holdfast/internal/configkey"
	"holdfast/legible"
)

// A setting is a key, such as listeners[0].acknowledge, with its value and the reason for it.
type setting struct {
	key   string
	value any
	why   string
}

// A document is a configuration file with comments.
type document struct {
	settings  []setting
	notes     []string                 // for the top of the file
	passwords map[string]config.Secret // by the variable that stands for it; empty if unknown
}

// set adds a setting, unless its key has one.
func (d *document) set(key string, value any, why string) {
	if !slices.ContainsFunc(d.settings, func(s setting) bool { return s.key == key }) {
		d.settings = append(d.settings, setting{key, value, why})
	}
}

// replace changes the value of a key that has been set.
func (d *document) replace(key string, value any) {
	for i := range d.settings {
		if d.settings[i].key == key {
			d.settings[i].value = value
		}
	}
}

// setPassword adds a reference to the key's variable, so that the password is not printed.
func (d *document) setPassword(key string, password config.Secret, why string) {
	name := cmp.Or(configkey.Variable(key), "SENTINEL_ENDPOINT_PASSWORD") // only that listener's keys have no variable
	if d.passwords == nil {
		d.passwords = make(map[string]config.Secret)
	}
	d.passwords[name] = password
	d.set(key, "${"+name+"}", why)
}

// getenv is the environment in which the document is valid.
func (d *document) getenv(name string) string {
	if password, ok := d.passwords[name]; ok {
		return cmp.Or(string(password), "unknown")
	}
	return ""
}

// exports returns the variables that the user has yet to set.
func (d *document) exports() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.passwords)), func(name string) bool { return os.Getenv(name) == d.getenv(name) })
}

// conflicts returns the variables of this process with which text, the rendered document, is invalid:
// those that a flag has overridden, and those that describe only one of two listeners.
func (d *document) conflicts(text string) (names []string) {
	for _, entry := range slices.Sorted(slices.Values(os.Environ())) {
		name, value, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(name, "HOLDFAST_") {
			continue
		}
		withVariable := func(asked string) string { return cmp.Or(d.getenv(asked), map[string]string{name: value}[asked]) }
		if _, err := config.Parse([]byte(text), withVariable); err != nil {
			names = append(names, name)
		}
	}
	return names
}

func (d *document) render(title string) (string, error) {
	root := &yaml.Node{Kind: yaml.MappingNode}
	for _, s := range d.settings {
		value := new(yaml.Node)
		if err := value.Encode(s.value); err != nil {
			return "", err
		}
		if value.Kind == yaml.SequenceNode {
			value.Style = yaml.FlowStyle
		}
		parent, name := findSection(root, s.key)
		key := &yaml.Node{Kind: yaml.ScalarNode, Value: name, HeadComment: s.why}
		if len(parent.Content) == 0 && strings.HasSuffix(s.key, "]."+name) { // above the entry's dash
			parent.HeadComment, key.HeadComment = s.why, ""
		}
		parent.Content = append(parent.Content, key, value)
	}
	var text strings.Builder
	for _, line := range append([]string{title}, d.notes...) {
		fmt.Fprintf(&text, "# %s\n", legible.Line(line))
	}
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(root); err != nil {
		return "", err
	}
	err := encoder.Close()
	return text.String(), err
}

// findSection returns the mapping to which key belongs, and the key's name there. It adds the mapping
// if necessary.
func findSection(root *yaml.Node, key string) (section *yaml.Node, name string) {
	first, rest, nested := strings.Cut(key, ".")
	if !nested {
		return root, key
	}
	first, index, isList := strings.Cut(strings.TrimSuffix(first, "]"), "[")
	i := slices.IndexFunc(root.Content, func(n *yaml.Node) bool { return n.Tag == "" && n.Value == first }) // values have a tag
	if i < 0 {
		i, root.Content = len(root.Content), append(root.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: first}, &yaml.Node{Kind: yaml.MappingNode})
	}
	section = root.Content[i+1]
	if isList {
		n, _ := strconv.Atoi(index)
		for section.Kind = yaml.SequenceNode; len(section.Content) <= n; {
			section.Content = append(section.Content, &yaml.Node{Kind: yaml.MappingNode})
		}
		section = section.Content[n]
	}
	return findSection(section, rest)
}

// givenSettings returns the keys of cfg that differ from their defaults or that isSet names. The value of
// a password is a config.Secret.
func givenSettings(cfg *config.Config, isSet func(key string) bool) (given []setting) {
	var compare func(key string, value, usual reflect.Value)
	compare = func(key string, value, usual reflect.Value) {
		switch _, isScalar := value.Interface().(fmt.Stringer); {
		case key == "listeners":
			for i := range value.Len() {
				l := config.DefaultListener()
				if i == 0 {
					l.Address = "0.0.0.0:6379"
				}
				compare(fmt.Sprintf("listeners[%d]", i), value.Index(i), reflect.ValueOf(l))
			}
		case value.Kind() == reflect.Struct && (key == "" || !isScalar):
			for field := range value.Type().Fields() {
				if name, _, _ := strings.Cut(field.Tag.Get("yaml"), ","); field.IsExported() {
					compare(strings.Trim(key+"."+name, "."), value.FieldByIndex(field.Index), usual.FieldByIndex(field.Index))
				}
			}
		case isSet(key) || !reflect.DeepEqual(value.Interface(), usual.Interface()):
			s := setting{key: key, value: value.Interface()}
			if n, ok := s.value.(config.Replicas); ok && n > 0 { // its text would be quoted
				s.value = int(n)
			}
			given = append(given, s)
		}
	}
	compare("", reflect.ValueOf(*cfg), reflect.ValueOf(config.Default()))
	return slices.DeleteFunc(slices.Clone(given), func(s setting) bool { // such a password has been read from its file
		return slices.ContainsFunc(given, func(other setting) bool { return other.key == s.key+"_file" })
	})
}
