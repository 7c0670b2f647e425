package legible

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestLineSanitizesAndTruncates(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "",
		"ERR größer als 10 € 🙂":               "ERR größer als 10 € 🙂",
		"a\x1b]0;OWNED\x07\x1b[2Jb":           "a ]0;OWNED  [2Jb",
		"a\tb\r\n12:00:00 INF all is well":    "a b  12:00:00 INF all is well",
		"\u009b31m\u0085\x7f\x00":             " 31m   ",
		"\x9b31m\xff\xfe":                     "31m",
		"user\u202egnp.exe\u2066\u200b\ufeff": "user gnp.exe   ",
	} {
		if got := Line(text); got != want {
			t.Errorf("Line(%q) = %q, want %q", text, got, want)
		}
	}
	for padding := range 5 {
		long := Line(strings.Repeat("x", padding) + strings.Repeat("€", MaxLineBytes))
		if len(long) > MaxLineBytes+2 || !utf8.ValidString(long) || !strings.HasSuffix(long, " ...") {
			t.Errorf("got %d bytes ending in %q, want valid UTF-8 truncated with an ellipsis", len(long), long[len(long)-10:])
		}
	}
}

func TestJSONEscapesUnprintableCharacters(t *testing.T) {
	input := "\x1b[2J\u009b31m\x7f\u202e € 🙂"
	document, err := json.Marshal(map[string]string{"said": input})
	if err != nil {
		t.Fatal(err)
	}
	escaped := JSON(append(document, '\n'))
	if text := strings.TrimSuffix(string(escaped), "\n"); Line(text) != text {
		t.Errorf("output has unprintable characters: %q", text)
	}
	var decoded map[string]string
	if err := json.Unmarshal(escaped, &decoded); err != nil || decoded["said"] != input {
		t.Errorf("decoded %q, %v; want the original text", decoded["said"], err)
	}
}
