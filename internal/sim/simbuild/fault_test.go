package simbuild

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// numFaults makes it deliberate to delete a fault. If the code has changed, rewrite the fault instead.
const numFaults = 128

func TestEveryFaultApplies(t *testing.T) {
	const root = "../../.."
	faults, err := Faults(root)
	if err != nil || len(faults) != numFaults {
		t.Errorf("found %d faults, but numFaults is %d (error: %v)", len(faults), numFaults, err)
	}
	for _, f := range faults {
		if _, err := f.Apply(root); err != nil {
			t.Errorf("%s: %v", f.Name, err)
		}
		if test, err := f.Test(); err != nil {
			t.Errorf("%s: %v", f.Name, err)
		} else if !isDeclared(t, root, test) {
			t.Errorf("%s: %s has no %s", f.Name, test.Dir, test.Name)
		}
	}
}

// isDeclared ignores the name of a subtest, which only a run can check.
func isDeclared(t *testing.T, root string, test Test) bool {
	files, err := filepath.Glob(filepath.Join(root, test.Dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	function, _, _ := strings.Cut(test.Name, "/")
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(text), "\nfunc "+function+"(")
	})
}

func TestFaultNamesOneScriptedTest(t *testing.T) {
	fault := Fault{file: filepath.Join(t.TempDir(), "fault.txt")}
	for text, want := range map[string]Test{ // zero for an error
		"Text.\nTest: proxy TestA\n":             {"proxy", "TestA"},
		"Test: internal/sim TestA/shared\n":      {"internal/sim", "TestA/shared"},
		"Text.\n":                                {},
		"Test: TestA\n":                          {},
		"Test: proxy TestA\nTest: proxy TestB\n": {},
		"Test: ./internal/sim TestSeeds\n":       {},
	} {
		if err := os.WriteFile(fault.file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got, err := fault.Test(); got != want || (err != nil) != (want == Test{}) {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
}

func TestFaultFormat(t *testing.T) {
	root := t.TempDir()
	source, fault := filepath.Join(root, "a.go"), Fault{file: filepath.Join(root, "fault.txt")}
	if err := os.WriteFile(source, []byte("one\ntwo\ntwo\nthree\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{ // "" for an error
		"Text.\n-- a.go --\none\n-- becomes --\n1":                                "1\ntwo\ntwo\nthree\n",
		"-- a.go --\none\n-- becomes --\n-- a.go --\nthree\n-- becomes --\n3\n":   "two\ntwo\n3\n",
		"-- a.go --\nthree\n-- becomes --\n":                                      "one\ntwo\ntwo\n",
		"-- a.go --\none\n-- becomes --\nthree\n-- a.go --\nthree\n-- becomes --": "",
		"-- a.go --\ntwo\n-- becomes --\n2\n":                                     "",
		"-- a.go --\nfour\n-- becomes --\n4\n":                                    "",
		"-- a.go --\none\n-- becomes --\none\n":                                   "",
		"-- b.go --\none\n-- becomes --\n1\n":                                     "",
		"-- a.go --\none\n":                                                       "",
		"Only text.\n":                                                            "",
	} {
		if err := os.WriteFile(fault.file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if files, err := fault.Apply(root); files[source] != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v, want %q", text, files[source], err, want)
		}
	}
}
