package config

import (
	"encoding"
	"errors"
	"math/big"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// setScalar sets v, which contains the default, from text. The type of v decides which forms are
// accepted.
func (ld *loader) setScalar(key, text string, v reflect.Value) {
	if strings.Contains(text, "{{") && !ld.spend(slowValueSize) {
		return
	}
	var err error
	trimmed := trimValue(text)
	switch t := v.Addr().Interface().(type) {
	case *Secret:
		if *t = Secret(text); isOtherVariableRef(text) {
			ld.warn(key, msgUnreplacedPassword)
		}
	case *netip.Addr: // its UnmarshalText supports no templates and has errors unsuitable for operators
		ld.decodeIP(key, trimmed, t)
	case *Duration:
		ld.bareNumbers[key] = isNumber(trimmed) && trimmed != "0"
		err = t.parse(trimmed, t.bareLimit())
	case *Lag:
		if err = t.UnmarshalText([]byte(trimmed)); err == nil {
			ld.warnBareLag(key, trimmed, *t)
		}
	case encoding.TextUnmarshaler:
		err = t.UnmarshalText([]byte(trimmed))
	case *bool:
		var ok bool
		if *t, ok = parseBool(trimmed); !ok {
			ld.errorf(key, "must be true or false")
		}
	case *int:
		n, ok := parseNumber(trimmed)
		if !ok || !n.IsInt() || !n.Num().IsInt64() {
			ld.errorf(key, "must be a whole number, without a unit or separators")
			return
		}
		*t = int(n.Num().Int64())
	default:
		v.SetString(text)
		ld.texts = append(ld.texts, textValue{key, v})
	}
	if err != nil {
		ld.errorf(key, "%v", err)
	}
}

// textValue is a string field that has been set.
type textValue struct {
	key   string
	field reflect.Value
}

// warnSuspiciousTexts checks the string fields. It runs last, when words and addresses are in their
// standard form.
func (ld *loader) warnSuspiciousTexts() {
	for _, t := range ld.texts {
		switch problem := strayCharacters(t.field.String()); {
		case isOtherVariableRef(t.field.String()):
			ld.warn(t.key, "is used literally; "+msgVariableForm)
		case problem == "":
		case len(ld.errs) > 0 && strings.HasSuffix(t.key, "_file"): // explains why the file was not found
			ld.errs = append(ld.errs, errors.New(t.key+": the file name "+problem+ld.originSuffix(t.key)))
		default:
			ld.warn(t.key, problem)
		}
	}
}

func parseBool(text string) (value, ok bool) {
	switch strings.ToLower(text) {
	case "true", "t", "yes", "y", "on", "1", "enable", "enabled":
		return true, true
	case "false", "f", "no", "n", "off", "0", "disable", "disabled":
		return false, true
	}
	return false, false
}

// numberPattern allows an exponent, because Helm writes large numbers with one.
const numberPattern = `(?:\d{1,30}(?:_\d{3})*(?:\.\d{0,30})?|\.\d{1,30})(?:[eE][+-]?\d{1,2})?`

var (
	isNumber = regexp.MustCompile(`^[+-]?` + numberPattern + `$`).MatchString
	// hasThousandsPoint matches 5.000, which means 5000 in many countries.
	hasThousandsPoint = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`).MatchString
	hasLeadingZero    = regexp.MustCompile(`^0\d+$`).MatchString
)

// parseNumber parses a decimal number exactly. It rejects one with an ambiguous point.
func parseNumber(text string) (*big.Rat, bool) {
	if !isNumber(text) || hasThousandsPoint(text) {
		return nil, false
	}
	return new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
}

// decodeYAMLInt sets value if YAML reads n as a number. Released versions follow YAML's rules, so
// they stay in force, with a warning where they surprise.
func (ld *loader) decodeYAMLInt(key string, n *yaml.Node, value *int) bool {
	if n.Kind != yaml.ScalarNode || n.ShortTag() == "!!null" || n.Decode(value) != nil {
		return false
	}
	switch written, err := strconv.ParseFloat(n.Value, 64); {
	case hasThousandsPoint(n.Value):
		ld.warn(key, n.Value+" is read as "+strconv.Itoa(*value)+"; write a whole number without a point")
	case err != nil || written == float64(*value):
	case hasLeadingZero(n.Value):
		ld.warn(key, n.Value+" is read as an octal number, "+strconv.Itoa(*value)+"; remove the leading zero if you mean "+strconv.Itoa(int(written)))
	default:
		ld.warn(key, n.Value+" is read as "+strconv.Itoa(*value)+"; write a whole number")
	}
	return true
}

// synonyms lists words that mean the same. A key accepts a whole group if it accepts one of its
// words.
var synonyms = [][]string{
	{"master", "primary", "main"},
	{"replica", "replicas", "slave", "slaves", "secondary"},
	{"sentinel", "sentinels"},
	{"debug", "verbose", "trace"},
	{"info", "notice", "information"},
	{"warn", "warning"},
	{"error", "err"},
	{"console", "text", "plain", "pretty"},
	{"require", "required"},
	{"ca", "verify-ca", "authority"},
	{"full", "verify-full"},
	{"refuse", "reject", "deny"},
}

// matchWord returns the known word that text stands for, in any letter case.
func matchWord[T ~string](text string, known ...T) (T, bool) {
	word := strings.ToLower(trimValue(text))
	candidates := []string{word}
	for _, group := range synonyms {
		if slices.Contains(group, word) {
			candidates = append(candidates, group...)
		}
	}
	for _, candidate := range candidates {
		if slices.Contains(known, T(candidate)) {
			return T(candidate), true
		}
	}
	return "", false
}

// checkOneOf replaces value with the known word that it stands for, or reports an error.
func checkOneOf[T ~string](ld *loader, key string, value *T, known ...T) {
	if word, ok := matchWord(string(*value), known...); ok {
		*value = word
		return
	}
	names := make([]string, len(known))
	for i := range known {
		names[i] = string(known[i])
	}
	ld.errorf(key, "%q is invalid; valid values: %s", *value, strings.Join(names, ", "))
}
