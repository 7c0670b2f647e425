package config

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// This file deals with what editors, web pages and env files do to text: encodings, quotes and
// invisible characters.

// lineBreak matches the line breaks that yaml.v3 recognizes.
var lineBreak = regexp.MustCompile("\r\n|[\r\n\u0085\u2028\u2029]")

// decodeText converts UTF-16, which Windows tools write, to UTF-8 and removes a byte order mark.
// Other data is returned unchanged.
func decodeText(data []byte) string {
	text := string(data)
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		units := make([]uint16, len(data)/2)
		isLatin := true // recognizes UTF-16 without a byte order mark
		for i := range units {
			units[i] = order.Uint16(data[2*i:])
			isLatin = isLatin && 0 < units[i] && units[i] <= unicode.MaxLatin1
		}
		if len(units) > 0 && len(data)%2 == 0 && (isLatin || units[0] == '\ufeff') {
			text = string(utf16.Decode(units))
		}
	}
	return strings.TrimPrefix(text, "\ufeff")
}

const typographicQuotes = "“”„‘’‚«»"

func isQuote(r rune) bool { return strings.ContainsRune(`"'`+typographicQuotes, r) }

func isDash(r rune) bool { return unicode.Is(unicode.Pd, r) || r == '−' }

// isInvisible reports whether r is a space, or a formatting character such as a zero-width space.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// isQuoted reports whether text begins and ends with a quote.
func isQuoted(text string) bool {
	first, size := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text[size:])
	return isQuote(first) && isQuote(last)
}

// trimValue removes spaces and quotes from the ends of a value that cannot contain them, such as a
// number or an address. docker --env-file, for example, keeps quotes.
func trimValue(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return isInvisible(r) || isQuote(r) })
}

// strayCharacters describes the characters of a name, path or password that are probably not meant
// to be part of it, or returns "". They could be meant, so they are not removed.
func strayCharacters(text string) string {
	const fix = "; remove it unless it is meant to be part of the value"
	switch i := strings.IndexFunc(text, func(r rune) bool { return r > unicode.MaxASCII && (isInvisible(r) || isDash(r)) }); {
	case i >= 0:
		r, _ := utf8.DecodeRuneInString(text[i:])
		return "contains " + describeLookalike(r) + fix
	case strings.HasSuffix(text, "\r"):
		return "ends with a carriage return; save the file that sets it with Unix line endings"
	case strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) && r != '\t' }):
		return "contains a line break or another control character" + fix
	case strings.TrimRightFunc(text, unicode.IsSpace) != text:
		return "ends with a space or tab" + fix
	case strings.TrimLeftFunc(text, unicode.IsSpace) != text:
		return "begins with a space or tab" + fix
	case isQuoted(text) && strings.ContainsAny(text, typographicQuotes):
		return "is in typographic quotes, which are read as part of the value; remove them"
	case isQuoted(text):
		return "is in quotes, which are read as part of the value; remove them"
	}
	return ""
}

// describeLookalike names a character that is easily mistaken for YAML syntax or overlooked. It
// returns "" for any other character.
func describeLookalike(r rune) string {
	var name string
	switch {
	case r <= unicode.MaxASCII:
		return ""
	case r == '\u00a0', r == '\u202f':
		name = "a non-breaking space"
	case unicode.IsSpace(r):
		name = "a special space"
	case isInvisible(r):
		name = "an invisible character"
	case isQuote(r):
		name = "a typographic quote"
	case isDash(r), r == '•':
		name = "a typographic dash or bullet"
	case '！' <= r && r <= '～':
		name = "a full-width character"
	default:
		return ""
	}
	return fmt.Sprintf("%s (%U)", name, r)
}

// commentOrPassword matches the part of a line in which any character is legitimate.
var commentOrPassword = regexp.MustCompile(`((^|[ \t])#|password: ).*`)

// lookalikeError returns an error for the first lookalike character in a file, or nil. It explains
// the errors of an invalid file, whose lines would otherwise appear to be correct.
func lookalikeError(text string) error {
	for i, line := range lineBreak.Split(text, -1) {
		for _, r := range commentOrPassword.ReplaceAllString(line, "") {
			if name := describeLookalike(r); name != "" {
				return fmt.Errorf("found %s, as in text copied from a web page or word processor; type it again as a plain character, here and in other lines (%s)", name, lineLabel(i+1))
			}
		}
	}
	return nil
}
