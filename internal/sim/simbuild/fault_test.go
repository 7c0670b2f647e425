package simbuild

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEveryFaultApplies(t *testing.T) {
	const root, minFaults = "../../..", 20
	faults, err := Faults(root)
	if err != nil || len(faults) < minFaults {
		t.Errorf("found %d faults, want at least %d: %v", len(faults), minFaults, err)
	}
	for _, f := range faults {
		if _, err := f.Apply(root); err != nil {
			t.Errorf("%s: %v", f.Name, err)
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
