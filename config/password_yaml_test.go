package config

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"
)

const listenerPrefix = "sentinel: {addresses: [s1:26379]}\nlisteners:\n  - address: ':1'\n    master: m\n    "

func TestPasswordParsedAsCommentIsRejected(t *testing.T) {
	const vip = "vip:\n  - name: v\n    interface: e\n    addresses: [10.0.0.1]\n    router_id: 1\n    "
	for _, layout := range []string{
		listenerPrefix + "%s\n",
		listenerPrefix + "redis:\n      %s\n",
		listenerPrefix + "redis: {%s}\n",
		listenerPrefix + "redis: {username: ü, %s\n      }\n",
		"listeners: [{address: ':1', master: m}]\nsentinel:\n  %s\n  addresses: [s1:26379]\n",
		"sentinel: {addresses: [s1:26379]}\nlisteners: [{address: ':1', %s, master: m}]\n",
		"redis:\n  %s\n" + minimalConfig,
		minimalConfig + vip + "%s",
	} {
		for _, line := range []string{"password: #hunter2", "password:\t##hunter2 more", `"password" :   #hunter2`} {
			text := fmt.Sprintf(layout, line)
			utf16Text, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
			forms := []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")}
			if !strings.Contains(layout, "%s}") && !strings.Contains(layout, "%s,") {
				forms = append(forms, string(utf16Text))
			}
			for _, form := range forms {
				if _, err := Parse([]byte(form), nil); err == nil || !strings.Contains(err.Error(), "put quotes") || strings.Contains(err.Error(), "hunter") {
					t.Errorf("%q: error = %v, want advice to add quotes, without the password", form, err)
				}
			}
		}
	}
}

func TestMisparsedPasswordsAreRejected(t *testing.T) {
	for _, text := range []string{
		"password: !", "password: !hunter2 b", "password: &hunter2", "password: #hunter2\n    password_file: testdata/secret",
		"redis: {password: a,hunter2}", "redis: {password: a,b,hunter2, username: u}",
	} {
		if _, err := Parse([]byte(listenerPrefix+text), nil); err == nil || !strings.Contains(err.Error(), "put quotes") || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: error = %v, want advice to add quotes, without the password", text, err)
		}
	}
}

func TestSuspiciousPasswordsProduceWarnings(t *testing.T) {
	const noValueWarning = "listeners[0].password: has no value, so this listener has no password of its own; set one, or remove the key (line 5)"
	for _, c := range []struct{ text, password, warning string }{
		{"password:", "", noValueWarning},
		{`password: ""`, "", noValueWarning},
		{"password: null", "", noValueWarning},
		{"password: ~ #comment", "", noValueWarning},
		{"password: # a comment", "", noValueWarning},
		{"password: ## a comment", "", noValueWarning},
		{"password:\n    #trust: true", "", noValueWarning},
		{"password: |", "", noValueWarning},
		{"password_file:", "", "listeners[0].password_file: has no value"},
		{"password: abc #def", "abc", "ends before the #"},
		{"password: &abc def", "def", "begins with &"},
		{"password: ! def", "def", "begins with !"},
		{"password: ${PW:-abc}", "${PW:-abc}", "is used literally"},
		{"password: '***'", "***", "placeholder"},

		{"", "", ""},
		{"redis: {password: }", "", ""},
		{"redis:\n      password: # a comment", "", ""},
		{"password: '#abc' #def", "#abc", ""},
		{"password: abc#def # a comment", "abc#def", ""},
		{"password: #comment\n      abc", "abc", ""},
		{"password: !!str 0123", "0123", ""},
		{"password: &p abc\n    redis: {password: *p}", "abc", ""},
		{"password: abc\n    password_file: ''", "abc", ""},
	} {
		config, err := Parse([]byte(listenerPrefix+c.text+"\n"), nil)
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		got := strings.Join(config.Warnings(), "\n")
		if string(config.Listeners[0].Password) != c.password || !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") || strings.Contains(got, "abc") {
			t.Errorf("%s: password = %q, warnings = %q", c.text, string(config.Listeners[0].Password), got)
		}
	}
}

func TestEmptyPasswordVariableProducesWarning(t *testing.T) {
	t.Setenv("HOLDFAST_SENTINELS", "s1:26379")
	t.Setenv("HOLDFAST_MASTER", "m")
	for value, warnings := range map[string]int{"": 1, "set": 0} {
		t.Setenv("HOLDFAST_LISTEN_PASSWORD", value)
		if config, err := Load(""); err != nil || len(config.Warnings()) != warnings {
			t.Errorf("HOLDFAST_LISTEN_PASSWORD=%q: Load failed or gave the wrong number of warnings; error %v, config:\n%v", value, err, config)
		}
	}
}

func TestPrintedConfigurationHasNoWarning(t *testing.T) {
	const files = "password_file: testdata/secret\n    redis: {password_file: testdata/secret}\nredis: {password_file: testdata/secret}\n"
	for _, text := range []string{string(readExample(t)), listenerPrefix + files} {
		for range 2 {
			config, err := Parse([]byte(text), nil)
			if err != nil {
				t.Fatalf("%v in\n%s", err, text)
			}
			before := config.Listeners[0].Password
			if text = config.String(); len(config.Warnings()) > 0 || config.Listeners[0].Password != before {
				t.Errorf("warnings %v or a modified password for\n%s", config.Warnings(), text)
			}
		}
	}
}
