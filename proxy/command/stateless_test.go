package command

import (
	"slices"
	"strings"
	"testing"
)

// A command missing from statelessCommands would move its clients to dedicated connections and
// disconnect them in a failover.
func TestKnownServersHaveNoUnknownCommands(t *testing.T) {
	pinning := []string{"asking", "debug", "script|debug", "client|import-source"}
	forEachServer(t, func(t *testing.T, table *Table, flags map[string][]string) {
		for name := range flags {
			if table.Lookup(Encode(strings.Split(name, "|")...)).Lasts && !slices.Contains(pinning, name) {
				t.Errorf("%s permanently pins its client to a dedicated connection", name)
			}
		}
	})
}
