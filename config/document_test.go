package config

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

func encodeUTF16(text string, order binary.AppendByteOrder) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		data = order.AppendUint16(data, unit)
	}
	return string(data)
}

// savedForms returns text as editors and shells save it, by name.
func savedForms(text string) map[string]string {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string]string{
		"CRLF": crlf, "CR": strings.ReplaceAll(text, "\n", "\r"), "BOM": "\ufeff" + crlf, "no last line break": strings.TrimSuffix(text, "\n"),
		"blank lines": "\n" + text + "  \n\n", "UTF-16LE": encodeUTF16("\ufeff"+crlf, binary.LittleEndian), "UTF-16BE": encodeUTF16("\ufeff"+text, binary.BigEndian),
		"UTF-16 without line break": encodeUTF16("\ufeff"+strings.TrimSuffix(text, "\n"), binary.LittleEndian), "UTF-16 without BOM": encodeUTF16(crlf, binary.LittleEndian),
	}
}

const sampleFile = `# comment
sentinel:
  addresses:
    - s1:26379
redis:
  password: "pässword"
listeners:
  - address: "0.0.0.0:6379"
    master: m
`

func TestSavedFilesGiveTheSameResult(t *testing.T) {
	check := func(name, file, original string) {
		want, wantErr := Parse([]byte(original), nil)
		got, err := Parse([]byte(file), nil)
		if wantErr != nil || err != nil || got.String() != want.String() || got.Redis.Password != want.Redis.Password || len(got.Warnings()) > 0 {
			t.Errorf("%s:\n%v\nerrors: %v, %v", name, got, err, wantErr)
		}
	}
	for name, file := range savedForms(sampleFile) {
		check(name, file, sampleFile)
	}
	ascii := strings.ReplaceAll(sampleFile, "ä", "a")
	check("comment in Windows-1252", "# Gr\xfc\xdfe \x93x\x94 \x85\n"+ascii, ascii)
	check("comment in GBK", "# \xc5\xe4\xd6\xc3\xc2\x85\n"+ascii, ascii)
	check("typographic quotes around an address", strings.Replace(ascii, `"0.0.0.0:6379"`, "“0.0.0.0:6379”", 1), ascii)
}

func TestSavedPasswordFilesGiveTheSamePassword(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	for name, content := range savedForms("päss word\n") {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if c, err := Parse([]byte(fileWith("redis.password_file", file)), nil); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if c.Redis.Password != "päss word" || len(c.Warnings()) > 0 {
			t.Errorf("%s: password %q, warnings %q", name, string(c.Redis.Password), c.Warnings())
		}
	}
}

func TestDamagedFilesNameTheLineAndTheCause(t *testing.T) {
	for _, c := range []struct{ old, new, line, cause string }{
		{"sentinel:", "\tsentinel:", "line 2", "tab"},
		{"# comment", "\tlog:", "line 1", "tab"},
		{"# comment", "```yaml", "line 1", "Markdown"},
		{"# comment", "%YAML 1.2\n---", "line 1", "%YAML"},
		{"  ", "&nbsp;&nbsp;", "line 3", "HTML"},
		{"redis:", "\t\nredis:", "line 5", "tab"},
		{"    master", "\tmaster", "line 9", "tab"},
		{`"pässword"`, "@hunter2", "line 6", "put quotes"},
		{`"pässword"`, "%hunter2", "line 6", "put quotes"},
		{`"pässword"`, "`hunter2", "line 6", "put quotes"},
		{`"pässword"`, "*hunter2", "line 6", "put quotes"},
		{`"pässword"`, "hunter2: x", "line 6", "put quotes"},
		{`"pässword"`, `"C:\Users"`, "line 6", "single quotes"},
		{`"pässword"`, `'hunter2`, "line 6", "not closed"},
		{"ä", "\xe4", "line 6", "UTF-8"},
		{"  addresses", "\xa0\xa0addresses", "line 3", "UTF-8"},
		{"master: m", "master: m\x1a", "line 9", "control character"},
		{"    master", "   master", "line 9", "indentation"},
		{"master: m", "master:m", "line 9", "space after each colon"},
		{"  ", "\u00a0\u00a0", "line 3", "non-breaking space"},
		{"master: m", "master:\u00a0m", "line 9", "non-breaking space"},
		{"redis:", "\u200bredis:", "line 5", "invisible character"},
		{"- address", "– address", "line 8", "typographic dash"},
		{"listeners:", "listeners：", "line 7", "full-width"},
	} {
		_, err := Parse([]byte(strings.ReplaceAll(sampleFile, c.old, c.new)), nil)
		if err == nil {
			t.Errorf("%q is accepted", c.new)
		} else if first, _, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(first, c.line) || !strings.Contains(first, c.cause) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: error %v, want %s and %q", c.new, err, c.line, c.cause)
		}
	}
}

func TestQuotingAddressesNeverChangesAnotherValue(t *testing.T) {
	file := strings.NewReplacer(`"pässword"`, "'a, *:1'", `"0.0.0.0:6379"`, "*:6379").Replace(sampleFile)
	if _, err := Parse([]byte(file), nil); err == nil || !strings.Contains(err.Error(), "line 8") || !strings.Contains(err.Error(), "put quotes") {
		t.Errorf("error = %v, want a request for quotes in line 8", err)
	}
}
