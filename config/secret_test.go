package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"gopkg.in/yaml.v3"
)

func TestPasswordFileDropsOnlyTrailingNewlines(t *testing.T) {
	for content, want := range map[string]Secret{
		"plain": "plain", " \n": " ", "line\n": "line", "dos\r\n": "dos", "two\n\n": "two", " kept \t\n": " kept \t", "*&!#%\n": "*&!#%",
	} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		text := fmt.Sprintf("sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', master: m, redis: {password_file: %s}, password_file: %s}]\n", file, file)
		config, err := Parse([]byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		if l := config.Listeners[0]; l.Password != want || l.Redis.Password != want {
			t.Errorf("file content %q: passwords = %q and %q", content, string(l.Password), string(l.Redis.Password))
		}
	}
}

// %p and %w are not tested: they bypass fmt.Formatter, and go vet rejects them for values that are
// not pointers or errors.
func TestSecretsAreRedacted(t *testing.T) {
	const password = "hunter2"
	login := Login{Username: "user", Password: password}
	config := Default()
	config.Redis, config.Sentinel.Login = Redis{Login: login}, login
	config.Listeners = []Listener{{Redis: login, Password: password}}

	var output bytes.Buffer
	for _, value := range []any{
		config, &config, config.Sentinel, &config.Sentinel, login, &login, config.Listeners, config.Listeners[0],
		config.Masters(), login.Password, &login.Password, []Secret{password}, map[string]Secret{"key": password},
	} {
		for _, flag := range []string{"", "+", "#", "-20", "020", " ", ".3"} {
			for _, verb := range "vTtbcdoOqxXUeEfFgGsz" {
				fmt.Fprintf(&output, "%"+flag+string(verb)+"\n", value)
			}
		}
		fmt.Fprintln(&output, value)
		if text, err := yaml.Marshal(value); err != nil {
			t.Error(err)
		} else {
			output.Write(text)
		}
		if text, err := json.Marshal(value); err != nil {
			t.Error(err)
		} else {
			output.Write(text)
		}
		logger := zerolog.New(&output)
		logger.Info().Interface("value", value).Any("any", value).Msg("")
		slog.New(slog.NewTextHandler(&output, nil)).Info("", "value", value)
		slog.New(slog.NewJSONHandler(&output, nil)).Info("", "value", value)
	}
	for _, form := range []string{password, fmt.Sprintf("%x", password), fmt.Sprintf("%X", password), fmt.Sprintf("% x", password), password[:3]} {
		if at := strings.Index(output.String(), form); at >= 0 {
			t.Errorf("output contains %q: %.200q", form, output.String()[max(0, at-100):])
		}
	}
	if !strings.Contains(output.String(), "***") {
		t.Error("output contains no redacted secret")
	}
	if text := fmt.Sprint(Secret("")); text != "" {
		t.Errorf("empty Secret prints as %q, want an empty string", text)
	}
}

// A secret entered under the wrong key must not appear in errors, or a single mistake would leave
// it in the logs permanently.
func TestErrorsOmitMisplacedSecrets(t *testing.T) {
	const pem = "|\n   -----BEGIN PRIVATE KEY-----\n   hunter2/hunter2\n   -----END PRIVATE KEY-----\n"
	for text, want := range map[string]string{
		"redis: {password_file: hunter2}":                                                   "redis.password_file: no such file or directory;",
		"redis: {password_file: aB/hunter2==}":                                              "redis.password_file: no such file or directory;",
		"sentinel: {addresses: ['s:1', 'password=hunter2']}":                                "sentinel.addresses[1]: must be host:port;",
		"sentinel: {addresses: ['s:1,password=hunter2']}":                                   "sentinel.addresses[1]: must be host:port;",
		"sentinel: {addresses: ['redis://:hunter2/x@s']}":                                   "sentinel.addresses[0]: has an invalid user or password;",
		"sentinel: {addresses: ['s:1:hunter2']}":                                            "sentinel.addresses[0]: must be host:port;",
		"sentinel: {addresses: ['s:hunter2']}":                                              "sentinel.addresses[0]: has an invalid port;",
		"sentinel: {addresses: ['hunter2!:1']}":                                             "sentinel.addresses[0]: has an invalid host; use an IP address or a host name",
		"redis: {username: a, password:hunter2}":                                            `redis."password:...": unknown key;`,
		"redis:\n  password hunter2:\n":                                                     `redis."password ...": unknown key;`,
		"health: {address: 'localhost:1;password=hunter2'}":                                 "health.address: must be host:port;",
		"redis:\n tls:\n  enabled: true\n  cert_file: testdata/tls.pem\n  key_file: " + pem: "redis.tls.key_file: no such file or directory;",
		"redis:\n tls:\n  enabled: true\n  ca_file: " + pem:                                 "redis.tls.ca_file: no such file or directory;",
	} {
		_, err := Parse([]byte(text), nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s:\nerror has the wrong text or contains the secret: %v", text, err)
		}
	}
	if _, err := Parse([]byte("redis: {password_file: /run/secrets/absent}"), nil); err == nil || !strings.Contains(err.Error(), "/run/secrets/absent") {
		t.Errorf("error = %v, want it to contain the path", err)
	}
}
