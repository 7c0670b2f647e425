package nodeinfo

import (
	"slices"
	"strconv"
	"strings"

	"holdfast/node"
)

// Resources is what INFO says about a node's memory, clients and files.
type Resources struct {
	UsedMemory     uint64
	MaxMemory      uint64 // 0 without a limit
	EvictionPolicy string
	Clients        int
	SaveFailed     bool // the last snapshot or write to the append-only file
	NoConfigFile   bool // it was started without one
}

func parseResources(fields map[string]string) Resources {
	file, hasField := fields["config_file"]
	r := Resources{
		EvictionPolicy: fields["maxmemory_policy"],
		SaveFailed:     fields["rdb_last_bgsave_status"] == "err" || fields["aof_last_write_status"] == "err",
		NoConfigFile:   hasField && file == "",
	}
	r.UsedMemory, _ = strconv.ParseUint(fields["used_memory"], 10, 64)
	r.MaxMemory, _ = strconv.ParseUint(fields["maxmemory"], 10, 64)
	r.Clients, _ = parseCount(fields["connected_clients"])
	return r
}

// ReadModules returns the sorted names in INFO modules, whose lines all have the same field name:
// module:name=search,ver=80001. It returns nil if the node refused the command.
func ReadModules(reply node.Reply) []string {
	text, err := reply.Text()
	if err != nil {
		return nil
	}
	names := []string{}
	for line := range strings.Lines(text) {
		if fields, ok := strings.CutPrefix(strings.TrimSpace(line), "module:name="); ok {
			name, _, _ := strings.Cut(fields, ",")
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
