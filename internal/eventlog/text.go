package eventlog

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"holdfast/legible"
)

// Description returns the text of e. For a trouble, that is its id and the problem, without the
// remedy that follows a semicolon.
func (e Event) Description() string {
	if e.Trouble != "" {
		problem, _, _ := strings.Cut(e.Text, "; ")
		return fmt.Sprintf("[%s] %s", e.Trouble, problem)
	}
	return e.Text
}

// Write writes events as a table for a terminal. It sanitizes them again, because the server that
// returned them may not be holdfast.
func Write(w io.Writer, events []Event) error {
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(out, "time\tevent\tdetails")
	for _, e := range events {
		fmt.Fprintf(out, "%s\t%s\t%s\n", e.At.Format("2006-01-02 15:04:05"), legible.Line(string(e.Kind)), legible.Line(e.Description()))
		if e.Verdict != nil {
			fmt.Fprintf(out, "\t\t%s\n", legible.Line(e.Verdict.String()))
		}
	}
	return out.Flush()
}
