package doctor

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"holdfast/config"
	"holdfast/internal/replicalimit"
	"holdfast/sentinel"
)

// checkDifferences reports replicas that differ from their master in what replication does not
// copy: the version, the settings and the modules.
func (s Snapshot) checkDifferences(l *troubleList, m sentinel.MasterStats) {
	master := s.findNode(m.View.Master)
	for _, r := range replicalimit.First(m.Replicas) {
		n := s.findNode(r.Address)
		s.checkVersion(l, m.View.Name, n, master)
		if r.Priority != 0 {
			s.checkSettings(l, m, n, master)
			checkModules(l, m.View.Name, n, master)
		}
	}
}

func versionsDiffer(a, b Node) bool {
	return a.Version.Known() && b.Version.Known() && a.Version != b.Version
}

// checkVersion reports a replica that could not follow its master, or the reverse after a failover.
func (s Snapshot) checkVersion(l *troubleList, name string, n, master Node) {
	const format = "replica %s of %s runs %s, but the master runs %s, so %s"
	switch {
	case n.Version.Lacks(master.Version):
		consequence := "it may skip writes or fail to load a full copy, and holdfast does not read from it; a failover to it would lose the skipped writes"
		if s.waitsForReplicas(name) {
			consequence += "; it does not count for acknowledge and max_unreplicated"
		}
		l.add("versions-differ", name, n.Address, format+"; restart it with the master's version and without its data files",
			n.Address, name, n.Version, master.Version, consequence)
	case master.Version.Lacks(n.Version):
		l.add("versions-differ", name, n.Address, format, n.Address, name, n.Version, master.Version,
			"after a failover to it there is no way back: older nodes may skip its writes or fail to load its data; upgrade all replicas, then switch over and upgrade the old master")
	}
}

// waitsForReplicas reports whether a listener relies on the replicas' confirmations.
func (s Snapshot) waitsForReplicas(master string) bool {
	return slices.ContainsFunc(s.Listeners, func(l config.Listener) bool {
		return l.Master == master && (l.Acknowledge != config.AckMaster || l.MaxUnreplicated > 0)
	})
}

// clientSetting is a setting whose effect clients notice. All have the same default in Redis 7 and
// 8 and in Valkey, so a difference is the operator's.
type clientSetting struct {
	name string
	// normalize returns the part of a value that affects clients; nil means all of it.
	normalize func(value string) string
	// merge returns a value for both nodes that takes nothing from the master's clients; nil means
	// the master's value.
	merge func(master, replica string) string
}

var clientSettings = []clientSetting{
	{"notify-keyspace-events", normalizeEvents, func(a, b string) string { return normalizeEvents(a + b) }},
	{"maxmemory-policy", nil, nil},
	{"proto-max-bulk-len", nil, largerNumber},
	{"client-query-buffer-limit", nil, largerNumber},
	{"client-output-buffer-limit", withoutReplicaClass, nil},
	{"timeout", nil, nil},
	{"lua-time-limit", nil, nil}, // unlike its newer name, busy-reply-threshold, it exists in every version
}

// comparedSettings returns the names of the settings that checkSettings needs.
func comparedSettings() []string {
	names := []string{"maxmemory"}
	for _, setting := range clientSettings {
		names = append(names, setting.name)
	}
	return names
}

// normalizeEvents returns the flags of notify-keyspace-events in a fixed order, or "" if they
// select no event. That takes a channel (K or E) and a class.
func normalizeEvents(flags string) string {
	if !strings.ContainsAny(flags, "KE") || strings.Trim(flags, "KE") == "" {
		return ""
	}
	letters := strings.Split(flags, "")
	if strings.Contains(flags, "A") {
		letters = slices.DeleteFunc(letters, func(letter string) bool { return strings.Contains("g$lshzxetd", letter) })
	}
	slices.Sort(letters)
	return strings.Join(slices.Compact(letters), "")
}

// withoutReplicaClass removes the limits for replicas from client-output-buffer-limit, which has
// four words for each class.
func withoutReplicaClass(value string) string {
	var kept []string
	for class := range slices.Chunk(strings.Fields(value), 4) {
		if class[0] != "slave" && class[0] != "replica" {
			kept = append(kept, class...)
		}
	}
	return strings.Join(kept, " ")
}

func largerNumber(a, b string) string {
	x, _ := strconv.ParseUint(a, 10, 64)
	y, _ := strconv.ParseUint(b, 10, 64)
	return strconv.FormatUint(max(x, y), 10)
}

// checkSettings reports the settings that would change for clients in a failover to n.
func (s Snapshot) checkSettings(l *troubleList, m sentinel.MasterStats, n, master Node) {
	var differences []string
	changes := map[string][]settingChange{} // by address
	describe := func(name, here, there string) {
		differences = append(differences, fmt.Sprintf("%s is %q, but %q on the master", name, here, there))
	}
	for _, setting := range clientSettings {
		here, knownHere := n.Settings[setting.name]
		there, knownThere := master.Settings[setting.name]
		if setting.normalize != nil {
			here, there = setting.normalize(here), setting.normalize(there)
		}
		if !knownHere || !knownThere || here == there {
			continue
		}
		describe(setting.name, here, there)
		// After a failover, the intended value may be the replica's.
		wanted := there
		if setting.merge != nil {
			wanted = setting.merge(there, here)
		}
		for addr, current := range map[string]string{n.Address: here, master.Address: there} {
			if current != wanted {
				changes[addr] = append(changes[addr], settingChange{setting.name, wanted})
			}
		}
	}
	// No command changes maxmemory: the right value depends on the machine.
	if here, there := n.Settings["maxmemory"], master.Settings["maxmemory"]; memoryLimitsDiffer(here, there) {
		describe("maxmemory", here, there)
	}
	if len(differences) == 0 {
		return
	}
	trouble := l.add("settings-differ", m.View.Name, n.Address, "replica %s of %s would treat clients differently after a failover to it: %s; Redis does not replicate settings, so give every node the same ones, also in its configuration file",
		n.Address, m.View.Name, strings.Join(differences, "; "))
	s.suggestChanges(trouble, m, changes)
}

// memoryLimitsDiffer reports whether two values of maxmemory differ by more than a tenth. Limits
// that are computed from each machine's memory are rarely equal.
func memoryLimitsDiffer(a, b string) bool {
	x, errX := strconv.ParseFloat(a, 64)
	y, errY := strconv.ParseFloat(b, 64)
	return errX == nil && errY == nil && min(x, y) < 0.9*max(x, y)
}

// builtInModules are parts of newer servers that are listed as modules: vector sets in Redis 8, and
// the script engine in Valkey 9.
var builtInModules = []string{"vectorset", "lua"}

// checkModules reports modules that only one of the two nodes has.
func checkModules(l *troubleList, name string, n, master Node) {
	if n.Modules == nil || master.Modules == nil {
		return
	}
	var differences []string
	onlyOn := func(where string, a, b Node) {
		only := slices.DeleteFunc(slices.Clone(a.Modules), func(module string) bool {
			return slices.Contains(b.Modules, module) || versionsDiffer(a, b) && slices.Contains(builtInModules, module)
		})
		if len(only) > 0 {
			differences = append(differences, fmt.Sprintf("only the %s has %s", where, strings.Join(only, ", ")))
		}
	}
	onlyOn("master", master, n)
	onlyOn("replica", n, master)
	if len(differences) == 0 {
		return
	}
	if versionsDiffer(n, master) {
		differences = append(differences, fmt.Sprintf("%s and %s may come with different ones", master.Version, n.Version))
	}
	l.add("modules-differ", name, n.Address, "replica %s of %s has other modules than the master (%s); a node without a module can neither run its commands nor load its data, so put the same loadmodule lines into every node's configuration file",
		n.Address, name, strings.Join(differences, "; "))
}
