package config

import (
	"regexp"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// reference matches ${NAME}. Any other $ is text, such as a variable of a go-sockaddr template.
var reference = regexp.MustCompile(`\$\{[A-Za-z_][A-Za-z0-9_]*\}`)

// value is the text of a scalar with its variables expanded. That happens once and after YAML is
// parsed, so a variable may contain anything.
//
// An empty variable counts as unset, as in fillFrom. It would leave a listener without a password,
// or turn ${HOST}:6379 into all addresses. The reference then stays in the text, so that the checks
// of other keys do not report this one as missing.
func (d *draft) value(key string, n *yaml.Node) (string, bool) {
	typed, ok := d.text(key, n)
	if !ok || d.literal || !strings.Contains(typed, "${") {
		return typed, ok
	}
	var unset []string
	text := reference.ReplaceAllStringFunc(typed, func(ref string) string {
		name := ref[len("${") : len(ref)-len("}")]
		if value := d.getenv(name); value != "" {
			return value
		}
		unset = append(unset, name)
		return ref
	})
	switch {
	case len(unset) == 1:
		d.fault(key, "the environment variable %s is not set, or is empty", unset[0])
	case len(unset) > 1:
		d.fault(key, "the environment variables %s are not set, or are empty", strings.Join(unset, ", "))
	case text != typed:
		// The variable may hold a secret that was meant for another key.
		d.hidden[key] = strings.NewReplacer(
			strconv.Quote(text), "the value of "+strconv.Quote(typed),
			"open "+text+":", "open "+typed+":")
	}
	d.unset = d.unset || len(unset) > 0
	return text, true
}

// scalar returns the node from which a number or a boolean is decoded: n, or its expanded text as
// if it stood there without quotes. Inside [...] and {...} a reference needs them.
func (d *draft) scalar(key string, n *yaml.Node) *yaml.Node {
	if n.Kind != yaml.ScalarNode || !reference.MatchString(n.Value) {
		return n
	}
	text, _ := d.value(key, n)
	expanded := &yaml.Node{Kind: yaml.ScalarNode, Value: text}
	if expanded.ShortTag() == "!!null" {
		expanded.Tag = "!!str" // a null would be decoded without an error
	}
	return expanded
}
