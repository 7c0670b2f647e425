package simbuild

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// Fault is a deliberate bug, which a test must find. Its file has a description, a line that names the
// test, and one or more blocks whose old lines must occur exactly once in their file:
//
//	Test: directory/of/the/package TestName
//	-- path/from/the/root.go --
//	old lines
//	-- becomes --
//	new lines
type Fault struct {
	Name string
	file string
}

// Test is a test or a subtest of the package in Dir, which is relative to the root of the repository.
type Test struct{ Dir, Name string }

func (t Test) String() string { return t.Dir + " " + t.Name }

// Package returns the import path of the test's package.
func (t Test) Package() string { return path.Join(module, t.Dir) }

// RunsSeeds reports whether the test depends on what seeds do, which every change can shift.
func (t Test) RunsSeeds() bool {
	return t.Package() == Package && (strings.HasPrefix(t.Name, "TestSeeds") || strings.HasPrefix(t.Name, "TestFullSet"))
}

// ErrNoTest is the error for a fault that does not name its test.
var ErrNoTest = errors.New(`expected one line "Test: DIRECTORY TestName"`)

var testLine = regexp.MustCompile(`(?m)^Test: (\S+) (Test\S+)$`)

// Test returns the test that must find the fault.
func (f Fault) Test() (Test, error) {
	text, err := os.ReadFile(f.file)
	if err != nil {
		return Test{}, err
	}
	lines := testLine.FindAllStringSubmatch(string(text), -1)
	if len(lines) != 1 {
		return Test{}, ErrNoTest
	}
	test := Test{lines[0][1], lines[0][2]}
	if test.RunsSeeds() {
		return Test{}, fmt.Errorf("%s runs seeds; name a scripted test", test.Name)
	}
	return test, nil
}

// Faults lists the faults of the repository at root.
func Faults(root string) (faults []Fault, err error) {
	dir := filepath.Join(root, "internal/sim/testdata/faults")
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), ".txt"); ok {
			faults = append(faults, Fault{name, filepath.Join(dir, entry.Name())})
		}
	}
	return faults, err
}

// Apply returns the texts of the files under root that the fault changes, by path.
func (f Fault) Apply(root string) (map[string]string, error) {
	text, err := os.ReadFile(f.file)
	if err != nil {
		return nil, err
	}
	edits, err := parseEdits(string(text))
	if err != nil {
		return nil, err
	}
	return apply(root, edits, true)
}

var heading = regexp.MustCompile(`(?m)^-- (\S+) --$\n?`)

func parseEdits(text string) (edits []Edit, err error) {
	errFormat := errors.New(`expected blocks of "-- FILE --", old lines, "-- becomes --" and new lines`)
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	headings, parts := heading.FindAllStringSubmatch(text, -1), heading.Split(text, -1)[1:]
	if len(headings) == 0 || len(headings)%2 != 0 {
		return nil, errFormat
	}
	for i := 0; i < len(headings); i += 2 {
		e := Edit{headings[i][1], parts[i], parts[i+1]}
		if headings[i+1][1] != "becomes" || e.Old == "" || e.Old == e.New {
			return nil, errFormat
		}
		edits = append(edits, e)
	}
	return edits, nil
}
