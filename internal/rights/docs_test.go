package rights

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "update the tables in docs/rights.md")

func TestDocsHaveTheTables(t *testing.T) {
	const path = "../../docs/rights.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := string(page)
	for name, features := range map[string][]*Feature{"nodes": NodeFeatures, "sentinels": SentinelFeatures, "clients": ClientFeatures} {
		table := "<!-- " + name + " -->\n| for | rules | used with |\n|---|---|---|\n"
		for _, f := range features {
			table += fmt.Sprintf("| %s | `%s` | %s |\n", f.Name, strings.ReplaceAll(strings.Join(f.Rules, " "), "|", `\|`), cmp.Or(f.When, "any configuration"))
		}
		section := regexp.MustCompile(`(?s)<!-- ` + name + ` -->.*?<!-- end -->`)
		if !section.MatchString(want) {
			t.Fatalf("%s has no table %q", path, name)
		}
		want = section.ReplaceAllLiteralString(want, table+"\n<!-- end -->")
	}
	if *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(page) {
		t.Error("docs/rights.md is out of date; run go test ./internal/rights -run Docs -rewrite")
	}
}
