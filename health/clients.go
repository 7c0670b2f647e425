package health

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"text/tabwriter"

	"holdfast/legible"
	"holdfast/proxy"
)

// handleKill closes the client selected by ?client=ID.
func (s *Server) handleKill(w http.ResponseWriter, r *http.Request) {
	s.runAction(w, r, requestTimeout, func(report func(string)) error {
		id, err := strconv.ParseUint(r.URL.Query().Get("client"), 10, 64)
		if err != nil || !s.sources.Kill(id) {
			return fmt.Errorf("no client has the ID %q", r.URL.Query().Get("client"))
		}
		report(fmt.Sprintf("disconnected client %d", id))
		return nil
	})
}

// writeTable writes a table for a terminal, sanitizing untrusted text.
func writeTable(w io.Writer, header string, rows func(printf func(format string, args ...any))) error {
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(out, header)
	rows(func(format string, args ...any) {
		sanitizeArgs(args, func(s string) string { return orDash(legible.Line(s)) })
		fmt.Fprintf(out, format+"\n", args...)
	})
	return out.Flush()
}

// WriteClients writes the client list as a table for a terminal.
func WriteClients(w io.Writer, clients []proxy.ClientStats) error {
	return writeTable(w, "id\taddress\tname\tlibrary\tuser\tlistener\tstate\tcommand\tpin reason\tidle\tcommands\tbytes in\tbytes out\tconnected at", func(printf func(string, ...any)) {
		for _, c := range clients {
			state := c.State
			if c.Waits > 0 {
				state += " for " + formatSeconds(c.Waits)
			}
			printf("%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s", c.ID, c.Address, c.Name, c.Library, c.User, formatListener(c.Listener),
				state, c.Command, c.Pin, formatSeconds(c.Idle), formatCount(c.Commands), formatBytes(c.BytesIn), formatBytes(c.BytesOut), c.Since.Format("2006-01-02 15:04:05"))
		}
	})
}

// WriteSlow writes the slow log as a table for a terminal.
func WriteSlow(w io.Writer, entries []proxy.SlowCommand) error {
	return writeTable(w, "time\tduration\tcommand\tbytes\tnode\tclient id\taddress\tname\tlibrary\tuser\tlistener", func(printf func(string, ...any)) {
		for _, s := range entries {
			printf("%s\t%s\t%s\t%d\t%s\t%d\t%s\t%s\t%s\t%s\t%s", s.At.Format("2006-01-02 15:04:05.000"), formatSeconds(s.Took), s.Command, s.Bytes, s.Node,
				s.Client, s.Address, s.Name, s.Library, s.User, formatListener(s.Listener))
		}
	})
}
