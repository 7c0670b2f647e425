package config

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Secret is a password that prints as "***" in fmt, JSON and YAML output. Use string(s) to get the
// password.
type Secret string

const redacted = "***"

// String returns "***", or "" if the secret is empty.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return redacted
}

// Format prints String for every verb. Without it, %d would print the password in its bad-verb
// message. No type can intercept %p and %w, but go vet rejects those.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, s.String()) }

// MarshalText implements encoding.TextMarshaler using String.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// readSecrets loads all passwords that come from files, and validates all passwords.
func (ld *loader) readSecrets() { ld.forEachPassword(ld.readSecret) }

// forEachPassword calls visit for each password, with the path prefix of its key.
func (c *Config) forEachPassword(visit func(prefix string, password *Secret, file string)) {
	visit("sentinel.", &c.Sentinel.Password, c.Sentinel.PasswordFile)
	visit("redis.", &c.Redis.Password, c.Redis.PasswordFile)
	visit("redis.admin.", &c.Redis.Admin.Password, c.Redis.Admin.PasswordFile)
	for i := range c.Listeners {
		l := &c.Listeners[i]
		visit(listenerKey(i, "redis."), &l.Redis.Password, l.Redis.PasswordFile)
		visit(listenerKey(i, ""), &l.Password, l.PasswordFile)
	}
	for i := range c.VIP {
		visit(vipKey(i, ""), &c.VIP[i].Password, c.VIP[i].PasswordFile)
	}
}

// readSecret sets password from file, if file is not empty. Blank lines in a file are
// stripped, because editors add them. Any other line break is an error: it comes from a YAML block
// scalar, from echo or from the wrong file, and no client would send it.
func (ld *loader) readSecret(prefix string, password *Secret, file string) {
	key := prefix + "password"
	if file != "" {
		key = prefix + "password_file"
		if *password != "" {
			ld.errorf(key, "cannot be combined with %spassword%s; remove one", prefix, ld.originSuffix(prefix+"password"))
			return
		}
		var err error
		if *password, err = readPassword(file); err != nil {
			ld.errorf(key, "%v", err)
			return
		}
		if *password == "" {
			ld.errorf(key, "%s is empty; write the password into it, or remove the key", file)
		}
	}
	if i := strings.IndexAny(string(*password), "\r\n"); i >= 0 && strings.TrimSpace(string(*password)[i:]) == "" {
		ld.errorf(key, "ends with a line break; remove it, for example by using Unix instead of Windows line endings, echo -n, or |- in YAML")
	} else if i >= 0 {
		ld.errorf(key, "contains a line break; a password must be a single line")
	}
	if problem := strayCharacters(string(*password)); problem != "" {
		ld.warn(key, "the password "+problem)
	}
	if file != "" && !utf8.ValidString(string(*password)) {
		ld.warn(key, "is not in UTF-8, so other programs may send other bytes for this password; save the file as UTF-8 unless the password is binary")
	}
}

// blankLines matches the lines before and after a password that have only spaces.
var blankLines = regexp.MustCompile(`^\s*[\r\n]|[\r\n]\s*$`)

func readPassword(file string) (Secret, error) {
	data, err := readConfiguredFile(file, maxSecretSize)
	text := strings.TrimRight(decodeText(data), "\r\n")
	return Secret(blankLines.ReplaceAllString(text, "")), err
}
