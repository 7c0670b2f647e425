package config

import (
	"regexp"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// variableRef matches ${NAME}. Any other $ is literal text, such as a variable in a go-sockaddr
// template.
var variableRef = regexp.MustCompile(`\$\{[A-Za-z_][A-Za-z0-9_]*\}`)

// isOtherVariableRef matches the references of shells, Compose and Kubernetes, such as $NAME,
// ${NAME:-default} and $(NAME).
var isOtherVariableRef = regexp.MustCompile(`^\$(\{.*\}|\([A-Za-z_][\w.-]*\)|[A-Z_]{2,})$`).MatchString

const msgVariableForm = "only ${NAME} in the file is replaced by a variable"

// expandedText returns the text of a scalar with its variables expanded. Expansion happens once,
// after YAML parsing, so a variable may contain any characters.
//
// An empty variable counts as unset, as in applyEnvironment. Otherwise it could leave a listener
// without a password, or make ${HOST}:6379 listen on all addresses. An unset reference stays in the
// text, so that the checks of other keys do not also report this key as missing.
func (ld *loader) expandedText(key string, n *yaml.Node) (string, bool) {
	raw, ok := ld.scalarText(key, n)
	if !ok || ld.noExpand || !strings.Contains(raw, "${") {
		return raw, ok
	}
	var unset []string
	text := variableRef.ReplaceAllStringFunc(raw, func(ref string) string {
		name := ref[len("${") : len(ref)-len("}")]
		ld.referenced[name] = true
		if value := ld.getenv(name); !ld.spend(len(value)) {
			return ""
		} else if value != "" {
			return value
		}
		unset = append(unset, name)
		return ref
	})
	switch {
	case !ld.spend(0):
		return "", false
	case len(unset) == 1:
		ld.errorf(key, "the environment variable %s is not set, or is empty", unset[0])
	case len(unset) > 1:
		ld.errorf(key, "the environment variables %s are not set, or are empty", strings.Join(unset, ", "))
	case text != raw:
		ld.redactExpansion(key, raw, text)
	}
	ld.hasUnsetVariable = ld.hasUnsetVariable || len(unset) > 0
	return text, true
}

// redactExpansion hides text in the errors of key, because it comes from a variable in raw. The variable
// may contain a secret that was meant for another key.
func (ld *loader) redactExpansion(key, raw, text string) {
	const maxShown = 200 // each value of a list repeats it
	if len(raw) > maxShown {
		raw = raw[:maxShown] + "..."
	}
	shown := "the value of " + strconv.Quote(raw)
	ld.redactors[key] = strings.NewReplacer(strconv.Quote(text), shown, strconv.Quote(trimValue(text)), shown, "open "+text+":", "open "+raw+":")
}
