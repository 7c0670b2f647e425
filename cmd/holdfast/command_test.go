package main

import (
	"flag"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// shellCompleters has a function for each shell that returns its completions for a command line.
var shellCompleters = map[string]func(t *testing.T, script, line string) []string{
	"bash": func(t *testing.T, script, line string) []string {
		return outputFields(t, "bash", "-c", `source "$1"; compopt() { :; }; read -ra COMP_WORDS <<< "$2"
			[ "${2% }" = "$2" ] || COMP_WORDS+=(""); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
			_holdfast; printf '%s\n' "${COMPREPLY[@]}"`, "bash", script, line)
	},
	"fish": func(t *testing.T, script, line string) []string {
		return outputFields(t, "fish", "--no-config", "-c", `source $argv[1]; complete -C $argv[2] | string replace -r '\t.*' ''; true`, script, line)
	},
}

func outputFields(t *testing.T, name string, args ...string) []string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "HOME="+cmd.Dir)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return strings.Fields(string(out))
}

// TestShellCompletionListsCommandsAndFlags checks that real shells complete exactly the existing commands and flags.
func TestShellCompletionListsCommandsAndFlags(t *testing.T) {
	for shell, complete := range shellCompleters {
		t.Run(shell, func(t *testing.T) {
			redistest.RequirePrograms(t, shell)
			code, text, _ := runCLI(t, "completion", shell)
			script := writeTempFile(t, text)
			wantCompletions := func(line string, want []string) {
				t.Helper()
				got := complete(t, script, line)
				slices.Sort(got)
				slices.Sort(want)
				if code != exitOK || !slices.Equal(got, want) {
					t.Errorf("completions for %q = %q, want %q", line, got, want)
				}
			}
			var names []string
			for _, c := range commands() {
				names = append(names, c.Name)
				var long []string
				for _, o := range c.Options() {
					if strings.HasPrefix(o.Name, "--") {
						long = append(long, o.Name)
					}
				}
				wantCompletions("holdfast "+c.Name+" --", long)
			}
			if shell == "bash" {
				names = append(names, "help")
			}
			wantCompletions("holdfast ", names)
			wantCompletions("holdfast completion ", []string{"bash", "zsh", "fish"})
			wantCompletions("holdfast check -c "+script[:len(script)-1], []string{script})
			wantCompletions("holdfast status -a ", nil)
		})
	}
	t.Run("zsh", func(t *testing.T) {
		redistest.RequirePrograms(t, "zsh")
		_, text, _ := runCLI(t, "completion", "zsh")
		outputFields(t, "zsh", "-n", writeTempFile(t, text))
	})
	if code, _, errOut := runCLI(t, "completion", "tcsh"); code != exitUsage || !strings.Contains(errOut, "bash, zsh and fish") {
		t.Errorf("unknown shell: exit code %d, stderr: %s", code, errOut)
	}
}

// TestManPageIsValidAndComplete checks that the man page is valid and has every flag and example.
func TestManPageIsValidAndComplete(t *testing.T) {
	redistest.RequirePrograms(t, "mandoc")
	_, text, _ := runCLI(t, "man")
	page := filepath.Join(t.TempDir(), "holdfast.1")
	if err := os.WriteFile(page, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if lintOutput, err := exec.Command("mandoc", "-T", "lint", "-W", "error", page).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, lintOutput)
	}
	rendered := strings.Join(outputFields(t, "mandoc", "-T", "ascii", "-O", "width=200", page), " ")
	rendered = regexp.MustCompile(".\b").ReplaceAllString(rendered, "") // remove the overstriking used for bold
	for _, c := range commands() {
		if want := strings.Join(strings.Fields(c.ExampleSection()), " "); !strings.Contains(rendered, want) {
			t.Errorf("%s: the man page does not contain %q", c.Name, want)
		}
		for _, o := range c.Options() {
			if want := strings.Join(strings.Fields(o.String()+" "+o.About), " "); !strings.Contains(rendered, want) {
				t.Errorf("%s: the man page does not contain %q", c.Name, want)
			}
		}
	}
}

// TestEveryCommandHasValidExamples checks that each command's help has an example, and that the
// flags, arguments and environment variables of all examples are accepted.
func TestEveryCommandHasValidExamples(t *testing.T) {
	for _, c := range commands() {
		_, help, _ := runCLI(t, c.Name, "-h")
		found := 0
		for line := range strings.SplitSeq(c.Examples, "\n") {
			if strings.HasPrefix(line, "#") {
				continue
			}
			found++
			if !strings.Contains(help, "\n  "+line+"\n") {
				t.Errorf("%s: the help does not contain %q", c.Name, line)
			}
			words, env := strings.Fields(line), map[string]string{}
			if i := slices.IndexFunc(words, func(w string) bool { return w == "|" || w == ">" }); i >= 0 {
				words = words[:i]
			}
			for ; len(words) > 0 && strings.Contains(words[0], "="); words = words[1:] {
				name, value, _ := strings.Cut(words[0], "=")
				env[name] = value
			}
			if len(env) > 0 {
				if _, err := config.Parse(nil, func(name string) string { return env[name] }); err != nil {
					t.Errorf("example %q: %v", line, err)
				}
			}
			if len(words) < 2 || words[0] != "holdfast" || words[1] != c.Name {
				t.Errorf("example %q does not run holdfast %s", line, c.Name)
				continue
			}
			flags := flag.NewFlagSet(c.Name, flag.ContinueOnError)
			flags.SetOutput(io.Discard)
			c.defineFlags(flags)
			operand, err := c.parse(flags, words[2:])
			if err != nil {
				t.Errorf("example %q: %v", line, err)
			} else if choices := c.Choices(); choices != nil && !slices.Contains(choices, operand) {
				t.Errorf("example %q: argument = %q, want one of %q", line, operand, choices)
			}
		}
		if found == 0 {
			t.Errorf("%s has no example", c.Name)
		}
	}
}

func TestHelpShowsOnlyMeaningfulDefaults(t *testing.T) {
	for command, want := range map[string]bool{"clients": false, "switchover": true} {
		if _, help, _ := runCLI(t, command, "-h"); strings.Contains(help, "(default ") != want {
			t.Errorf("%s: default shown = %v, want %v:\n%s", command, !want, want, help)
		}
	}
}
