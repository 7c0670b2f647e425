package command

import (
	"slices"
	"strings"
	"testing"
)

// TestKnownServersHaveNoUnknownCommands: a missing name would take clients off the shared connections,
// and close them in a failover.
func TestKnownServersHaveNoUnknownCommands(t *testing.T) {
	pinning := []string{"asking", "debug", "script|debug", "client|import-source"}
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		for name := range flags {
			if table.Of(Encode(strings.Split(name, "|")...)).Lasts && !slices.Contains(pinning, name) {
				t.Errorf("%s keeps its client on a connection of its own", name)
			}
		}
	})
}
