package config

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strings"
	"unicode/utf8"

	"gopkg.in/yaml.v3"
)

// readDocument parses a configuration file. It returns the top-level mapping, or nil if the file is
// empty, and the text that the positions of the nodes refer to.
func readDocument(data []byte) (root *yaml.Node, text string, err error) {
	text = decodeText(data)
	isUTF8 := utf8.ValidString(text)
	if !isUTF8 { // harmless as long as only comments are affected
		text = nonASCII.ReplaceAllString(text, string(utf8.RuneError))
	}
	documents, err := parseYAML(text)
	if err != nil {
		text = quoteAddresses(text)
		if documents, err = parseYAML(text); err != nil {
			return nil, text, syntaxError(err, text)
		}
	}
	switch {
	case len(documents) == 0:
		return nil, text, nil
	case len(documents) > 1:
		return nil, text, fmt.Errorf("found a second YAML document (line %d); remove the line with ---, because the configuration must be a single document", documents[1].Line)
	}
	root = documents[0].Content[0]
	if n := findNode(root, func(n *yaml.Node) bool { return !isUTF8 && strings.ContainsRune(n.Value, utf8.RuneError) }); n != nil {
		return nil, text, fmt.Errorf("the file is not in UTF-8, so a character of a key or value cannot be read; save it as UTF-8 (line %d)", n.Line)
	}
	if root.Kind != yaml.MappingNode {
		return nil, text, fmt.Errorf("the configuration must be a YAML mapping of key: value pairs (line %d)", root.Line)
	}
	return root, text, nil
}

var nonASCII = regexp.MustCompile(`[^\x00-\x7f]`)

// parseYAML returns the documents in text that are not empty.
func parseYAML(text string) (documents []*yaml.Node, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		document := &yaml.Node{}
		if err := decoder.Decode(document); err == io.EOF {
			return documents, nil
		} else if err != nil {
			return nil, err
		}
		if content := document.Content[0]; content.Kind != yaml.ScalarNode || content.ShortTag() != "!!null" {
			documents = append(documents, document)
		}
	}
}

// findNode returns the first node under n that matches, or nil.
func findNode(n *yaml.Node, match func(*yaml.Node) bool) *yaml.Node {
	if match(n) {
		return n
	}
	for _, child := range n.Content {
		if found := findNode(child, match); found != nil {
			return found
		}
	}
	return nil
}

// specialAddress matches addresses that begin with a YAML indicator: *:6379, [::1]:6379 and :6379.
const specialAddress = `(?:\*|\[[0-9A-Fa-f:.]+\])?:\d+`

var (
	unquotedAddress = regexp.MustCompile(`(:[ \t]+|-[ \t]+|[\[,]\s*)(` + specialAddress + `)\b`)
	quotedAddress   = regexp.MustCompile(`"` + specialAddress + `"`)
)

// quoteAddresses adds the quotes that YAML requires around some addresses. It returns text
// unchanged if that does not make it valid, or would add quotes inside another value.
func quoteAddresses(text string) string {
	quoted := unquotedAddress.ReplaceAllString(text, `$1"$2"`)
	documents, err := parseYAML(quoted)
	if err != nil || findNode(&yaml.Node{Content: documents}, func(n *yaml.Node) bool { return quotedAddress.MatchString(n.Value) }) != nil {
		return text
	}
	return quoted
}

var (
	parserErrorPrefix = regexp.MustCompile(`^yaml: (line \d+: )?`)
	htmlEntity        = regexp.MustCompile(`&(nbsp|quot|apos|#\d+);`)
)

// syntaxError rewords the parser's error for text, and adds the line and the fix.
func syntaxError(err error, text string) error {
	givesSameError := func(changed string) bool {
		_, other := parseYAML(changed)
		return other != nil && other.Error() == err.Error()
	}
	// The parser names no line, or the one where the enclosing block begins. The line at fault is
	// the last one that is needed to cause the error.
	lines := lineBreak.Split(text, -1)
	i := sort.Search(len(lines)-1, func(i int) bool { return givesSameError(strings.Join(lines[:i+1], "\n") + "\n") })

	problem := parserErrorPrefix.ReplaceAllString(err.Error(), "")
	mentions := func(text string) bool { return strings.Contains(problem, text) }
	switch {
	case strings.HasPrefix(problem, "unknown anchor"): // the parser's text would show a password that begins with *
		problem = "a value that begins with * is an alias, but no anchor has that name; if it is text, put quotes around it"
	case !givesSameError(variableRef.ReplaceAllString(text, "x")):
		problem += `; inside [...] or {...}, put quotes around a value with a variable: "${NAME}"`
	case !givesSameError(commentedPassword.ReplaceAllString(text, "${1}x")):
		problem += "; a password begins with #, which starts a comment in YAML; " + msgQuotePassword
	case strings.Contains(lines[i], "\t") && !givesSameError(strings.ReplaceAll(text, "\t", "  ")):
		problem = "found a tab, which YAML does not allow here; replace it with spaces"
	case strings.ContainsRune(lines[i], utf8.RuneError):
		problem = "found a character that is not in UTF-8; save the file as UTF-8"
	case strings.HasPrefix(strings.TrimSpace(lines[i]), "```"):
		problem = "found a Markdown code fence; remove the lines with ```"
	case htmlEntity.MatchString(lines[i]):
		problem = "found an HTML entity such as &nbsp; or &quot; from a web page; replace it with the character that it stands for"
	case mentions("incompatible YAML"):
		problem = "this version in the %YAML directive is not supported; remove the line"
	case mentions("control characters"):
		problem = "found an invisible control character; remove it, or save the file as UTF-8"
	case mentions("cannot start any token"), mentions("alphabetic or numeric"), mentions("tag "), mentions("comment or line break"):
		problem = "a value " + msgSpecialCharacter
	case mentions("escape"), mentions("hexdecimal"):
		problem = "a backslash starts an escape sequence inside double quotes; use single quotes"
	case mentions("end of stream"), mentions("document indicator"):
		problem = "a quote is not closed; add the closing quote"
	case mentions("',' or"), mentions("node content"):
		problem += "; check the brackets and commas, and put quotes around values with special characters"
	default:
		problem += "; check the indentation and the space after each colon, and put quotes around values with special characters"
	}
	return errors.New("invalid YAML: " + lineLabel(i+1) + ": " + problem)
}
