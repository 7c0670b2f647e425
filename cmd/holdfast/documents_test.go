package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestTestsListedForPromisesExist checks that the tests that CONTRIBUTING.md lists for each promise
// exist.
func TestTestsListedForPromisesExist(t *testing.T) {
	_, table, _ := strings.Cut(readRepoFile(t, "CONTRIBUTING.md"), "## Which test proves which promise")
	testFiles := 0
	for _, row := range strings.Split(table, "\n") {
		var file, content string
		for _, quoted := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row, -1) {
			switch name := quoted[1]; {
			case strings.HasSuffix(name, "_test.go"):
				file, content = name, readRepoFile(t, name)
				testFiles++
			case strings.HasPrefix(name, "Test") && !strings.Contains(content, "\nfunc "+name+"("):
				t.Errorf("%s does not define %s", file, name)
			}
		}
	}
	if testFiles < 20 {
		t.Errorf("found %d test files in the table, want at least 20", testFiles)
	}
}

// TestDocLinksResolve checks that every relative link in the docs points to an existing file and
// heading.
func TestDocLinksResolve(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	rootPages, _ := filepath.Glob("../../*.md")
	links := 0
	for _, page := range append(pages, rootPages...) {
		page = strings.TrimPrefix(page, "../../")
		for _, link := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(readRepoFile(t, page), -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			links++
			path, heading, _ := strings.Cut(link[1], "#")
			to := page
			if path != "" {
				to = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat("../../" + to); err != nil {
				t.Errorf("%s links to %s, which does not exist", page, link[1])
			} else if heading != "" && !headingAnchors(readRepoFile(t, to))[heading] {
				t.Errorf("%s links to %s, but that page has no such heading", page, link[1])
			}
		}
	}
	if links < 20 {
		t.Errorf("found %d links, want at least 20", links)
	}
}

func readRepoFile(t *testing.T, name string) string {
	text, err := os.ReadFile("../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// headingAnchors returns the link anchors that GitHub generates for the headings of a page.
func headingAnchors(page string) map[string]bool {
	anchors := map[string]bool{}
	for _, heading := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(page, -1) {
		slug := regexp.MustCompile(`[^\p{L}\p{N}_ -]`).ReplaceAllString(strings.ToLower(heading[1]), "")
		anchors[strings.ReplaceAll(slug, " ", "-")] = true
	}
	return anchors
}
