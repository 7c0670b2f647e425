package clientload

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode"
)

func named(name string) *Client { return &Client{ByName: []byte(name), ByHost: []byte("10.0.0.1")} }

func TestFloodOfNamesHidesNoHeavyClientAndLosesNoCount(t *testing.T) {
	const flood = 100_000
	var table Table
	for i := range flood {
		table.Add(named(fmt.Sprint(i, strings.Repeat("x", 1000))), Counts{Commands: 1, BytesIn: 20, Connections: 1})
		if i >= flood/2 && i%100 == 0 { // each of its connections looks like those of the flood
			table.Add(named("frequent"), Counts{Commands: 1, BytesIn: 20, Connections: 1})
		}
		if i == flood*3/4 {
			table.Add(named("large"), Counts{Commands: 1, BytesOut: 1 << 20})
		}
		if g := table.groupings[ByName]; len(g.list) > 2*maxGroups || len(g.index) != len(g.list) {
			t.Fatalf("%d groups, and %d in the index", len(g.list), len(g.index))
		}
	}
	var merged Table
	merged.Merge(&table)
	report := merged.Report(time.Second)
	rows := report.By["name"]
	if len(rows) != maxGroups+1 || rows[0].Value != "large" || rows[1].Value != "frequent" || rows[1].Commands != flood/200 || !rows[maxGroups].Other {
		t.Fatalf("%d rows, beginning with %+v", len(rows), rows[:2])
	}
	commands := 0.0
	for _, row := range rows {
		if commands += row.Commands; len(row.Value) > maxValueBytes+len("...") {
			t.Fatalf("a name has %d bytes", len(row.Value))
		}
	}
	if want := float64(flood + flood/200 + 1); commands != want || report.Total.Commands != want {
		t.Errorf("the rows have %v commands and the total %v, want %v", commands, report.Total.Commands, want)
	}
	if hosts := report.By["host"]; len(hosts) != 1 || hosts[0].Rates != report.Total {
		t.Errorf("by host: %+v", hosts)
	}
}

func text(t *testing.T, report Report, columns, rows int) string {
	t.Helper()
	var out strings.Builder
	if err := report.WriteText(&out, columns, rows); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func sampleReport() Report {
	var table Table
	for i := range 30 {
		table.Add(named(fmt.Sprintf("worker-%02d", i)), Counts{Commands: 5000, BytesIn: 100_000, BytesOut: 25_000, Errors: uint64(i / 29)})
	}
	table.Add(&Client{[]byte("the-monthly-report-of-all-the-orders"), []byte("10.0.0.7"), []byte("reports"), []byte("redis-py")}, Counts{100, 3000, 500 << 20, 0, 50})
	return table.Report(5 * time.Second)
}

func TestTextFillsTheWindow(t *testing.T) {
	const want = `Per second, over 5s. The share is of bytes or of commands, whichever is larger.

share  commands   bytes in  bytes out  errors  conns  name
  99%        20      600 B  100.0 MiB       0     10  the-monthly-report-of-...
   3%     1 000   19.5 KiB    4.9 KiB       0      0  worker-00
  97%    29 000  566.4 KiB  141.6 KiB     0.2      0  (all others)

share  commands   bytes in  bytes out  errors  conns  host
 100%    30 000  585.9 KiB  146.5 KiB     0.2      0  10.0.0.1
  99%        20      600 B  100.0 MiB       0     10  10.0.0.7

share  commands   bytes in  bytes out  errors  conns  user
 100%    30 000  585.9 KiB  146.5 KiB     0.2      0  (no user)
  99%        20      600 B  100.0 MiB       0     10  reports

share  commands   bytes in  bytes out  errors  conns  library
 100%    30 000  585.9 KiB  146.5 KiB     0.2      0  (no library)
  99%        20      600 B  100.0 MiB       0     10  redis-py
`
	if got := text(t, sampleReport(), 80, 18); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	if got := text(t, sampleReport(), 0, 0); !strings.Contains(got, "all-the-orders\n") || strings.Count(got, "worker-") != 30 {
		t.Errorf("the text for a pipe is incomplete:\n%s", got)
	}
}

func TestTextNeverExceedsTheWindow(t *testing.T) {
	report := sampleReport()
	for _, columns := range []int{1, 2, 3, 4, 5, 40, 60, 200} {
		for rows := 1; rows < 60; rows++ {
			lines := strings.Split(strings.TrimSuffix(text(t, report, columns, rows), "\n"), "\n")
			for _, line := range lines {
				if len(lines) > rows || len(line) > columns {
					t.Fatalf("in %dx%d, there are %d lines, such as %q", columns, rows, len(lines), line)
				}
			}
		}
	}
}

func TestClientsTextStaysText(t *testing.T) {
	var table Table
	for _, name := range []string{"a\x1b[2J\x1b]0;title\a", "b\u009b2J\x9b2J", "c\u202egnp\u2066", "d\r\nforged\t", "e\xff\xfe", strings.Repeat("日", 100)} {
		table.Add(named(name), Counts{Commands: 1})
	}
	got := text(t, table.Report(time.Second), 80, 50)
	if i := strings.IndexFunc(got, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) || r == unicode.ReplacementChar }); i >= 0 || strings.Contains(got, "\nforged") {
		t.Errorf("not plain text: %q", got)
	}
	if want := "  " + strings.Repeat("日", 11) + "...\n"; !strings.Contains(got, want) { // each takes two columns
		t.Errorf("%q does not contain %q", got, want)
	}
}

// BenchmarkAddNewName measures the worst case for an event loop: each connection has a new name.
func BenchmarkAddNewName(b *testing.B) {
	var table Table
	client := named("")
	for i := 0; b.Loop(); i++ {
		client[ByName] = fmt.Appendf(client[ByName][:0], "%0*d", maxValueBytes, i)
		table.Add(client, Counts{Commands: 1})
	}
}
