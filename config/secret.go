package config

import (
	"fmt"
	"io"
	"strings"
)

// Secret is a password. It shows itself as stars to fmt, JSON and YAML;
// string(s) is the password itself.
type Secret string

const redacted = "***"

// String is "***", or empty when there is no secret.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return redacted
}

// Format is String under every verb: with String alone, %d would print the
// password within its complaint. Beyond any type's reach are %p and %w, which
// go vet refuses.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, s.String()) }

// MarshalText is String, for YAML and JSON.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// readSecrets puts every password where it is used, from its file if it has
// one.
func (d *loader) readSecrets() { d.forEachPassword(d.readSecret) }

// forEachPassword calls do for every password, with the path that its key begins with.
func (c *Config) forEachPassword(visit func(prefix string, password *Secret, file string)) {
	visit("sentinel.", &c.Sentinel.Password, c.Sentinel.PasswordFile)
	visit("redis.", &c.Redis.Password, c.Redis.PasswordFile)
	for i := range c.Listeners {
		l := &c.Listeners[i]
		visit(listenerKey(i, "redis."), &l.Redis.Password, l.Redis.PasswordFile)
		visit(listenerKey(i, ""), &l.Password, l.PasswordFile)
	}
	for i := range c.VIP {
		visit(vipKey(i, ""), &c.VIP[i].Password, c.VIP[i].PasswordFile)
	}
}

// readSecret fills password from file, if one is given. Line breaks at the end
// of a file are its editor's, not the password's; any other comes of a block
// scalar, of echo or of the wrong file, and no client could present it.
func (d *loader) readSecret(prefix string, password *Secret, file string) {
	key := prefix + "password"
	if file != "" {
		key = prefix + "password_file"
		if *password != "" {
			d.errorf(key, "given together with %spassword%s; keep one", prefix, d.originSuffix(prefix+"password"))
			return
		}
		var err error
		if *password, err = readPassword(file); err != nil {
			d.errorf(key, "%v", err)
			return
		}
		if *password == "" {
			d.errorf(key, "%s is empty", file)
		}
	}
	if strings.ContainsAny(string(*password), "\r\n") {
		d.errorf(key, "contains a line break; a password is one line")
	}
}

func readPassword(file string) (Secret, error) {
	data, err := readConfiguredFile(file, maxSecretSize)
	return Secret(strings.TrimRight(string(data), "\r\n")), err
}
