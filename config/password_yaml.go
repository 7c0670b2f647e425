package config

import (
	"regexp"
	"strings"

	"gopkg.in/yaml.v3"
)

// Passwords may contain characters that are special in YAML, and the parser drops anything it reads
// as a comment, an anchor or a tag. The parsed nodes do not show this reliably, so the checks in
// this file inspect the source text.

var (
	// unspacedComment matches "#Xy7", but not "# a comment" or "## a comment".
	unspacedComment = regexp.MustCompile(`^[ \t]+#+[^#\s]`)
	// passwordKey matches a password key, dotted or not, up to and including its colon.
	passwordKey = regexp.MustCompile(`(?i)^["']?(?:[\w.\[\]-]*\.)?password["']?[ \t]*:`)
	// commentedPassword matches a password key followed by an unspaced comment. It is used on files
	// that fail to parse.
	commentedPassword = regexp.MustCompile(`(?i)(password["']?[ \t]*:[ \t]+)#[^\s,}]+`)
)

const (
	msgQuotePassword      = "put quotes around the password"
	msgUnreplacedPassword = "is used literally, but looks like a reference to a variable that was not replaced; if it is the password, put it into a password file"
)

// decodePassword sets password from n, the value of the key name.
func (ld *loader) decodePassword(key string, name, n *yaml.Node, password *Secret) {
	original := n
	if n = resolveAlias(n); isNull(n) {
		rest := ld.textAt(name)
		switch rest = rest[len(passwordKey.FindString(rest)):]; {
		case n.Value == "" && unspacedComment.MatchString(rest):
			ld.origin[key] = lineLabel(name.Line)
			ld.errorf(key, "begins with #, which starts a comment in YAML; %s or, if it is a comment, add a space after the #", msgQuotePassword)
		case strings.HasPrefix(strings.TrimSpace(rest), "!"):
			ld.origin[key] = lineLabel(name.Line)
			ld.errorf(key, msgSpecialCharacter)
		}
		return
	}
	ld.setOrigin(key, lineLabel(name.Line))
	text, ok := ld.scalarText(key, n)
	if !ok {
		return
	}
	switch {
	case text != "" && variableRef.FindString(text) == text:
		raw := text
		if text, _ = ld.expandedText(key, n); text != raw && isOtherVariableRef(text) {
			ld.warn(key, msgUnreplacedPassword)
		}
	case isOtherVariableRef(text):
		ld.warn(key, "is used literally; only a password of the form ${NAME} is read from the environment")
	case text == redacted:
		ld.warn(key, "is the placeholder that check --print writes; replace it with the password")
	case original == n:
		ld.warnDroppedText(key, n)
	}
	*password = Secret(text)
}

// warnDroppedText warns if YAML may have dropped part of an unquoted password. These forms can also
// be intentional, so they are not errors.
func (ld *loader) warnDroppedText(key string, n *yaml.Node) {
	if n.Style&^yaml.TaggedStyle != 0 {
		return
	}
	source := ld.textAt(n)
	switch rest, plain := strings.CutPrefix(source, n.Value); {
	case n.Anchor != "" && !ld.aliased[n]:
		ld.warn(key, "begins with &, so YAML drops its first word; "+msgQuotePassword)
	case strings.HasPrefix(source, "! "):
		ld.warn(key, "begins with !, which YAML drops; "+msgQuotePassword)
	case plain && unspacedComment.MatchString(rest):
		ld.warn(key, "ends before the #, which starts a comment in YAML; "+msgQuotePassword)
	}
}

// splitPassword returns the key of a password in the mapping n if name, a later key, looks like the
// rest of that password after a comma. For example, {password: ab,cd} has the key cd.
func splitPassword(n, name *yaml.Node) (passwordName string) {
	for i := 0; i < len(n.Content) && n.Style&yaml.FlowStyle != 0; i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if !isNull(value) || value.Value != "" {
			passwordName = ""
		}
		if key == name {
			return passwordName
		}
		if value.Style == 0 && passwordKey.MatchString(key.Value+":") {
			passwordName = key.Value
		}
	}
	return ""
}

// warnEmptyListenerPasswords warns about listeners that have a password or password_file key
// without a value, which often comes from an unfilled template.
func (ld *loader) warnEmptyListenerPasswords() {
	for i, l := range ld.Listeners {
		for _, name := range []string{"password", "password_file"} {
			if key := listenerKey(i, name); ld.keyLines[key] != 0 && l.Password == "" {
				ld.warn(key, "has no value, so this listener has no password of its own; set one, or remove the key")
			}
		}
	}
}

// maxLookahead limits how much text after a node is inspected, because the whole file may be a
// single line.
const maxLookahead = 256

// textAt returns the text of n's line, starting at n.
func (ld *loader) textAt(n *yaml.Node) string {
	if n.Line < 1 || n.Line > len(ld.lines) {
		return ""
	}
	line := ld.lines[n.Line-1]
	line = line[min(max(n.Column-1, 0), len(line)):]
	return string(line[:min(len(line), len(n.Value)+maxLookahead)])
}

// splitLines splits text into lines of runes, in which yaml.v3 counts columns.
func splitLines(text string) (lines [][]rune) {
	for _, line := range lineBreak.Split(text, -1) {
		lines = append(lines, []rune(line))
	}
	return lines
}

// findAliased records the nodes under n that an alias refers to.
func findAliased(n *yaml.Node, aliased map[*yaml.Node]bool) {
	if n.Kind == yaml.AliasNode {
		aliased[n.Alias] = true
	}
	for _, child := range n.Content {
		findAliased(child, aliased)
	}
}
