package sentinel

import (
	"slices"
	"strings"

	"holdfast/sentinel/internal/machine"
)

// reportVersions says what a promotion means if the nodes run different versions. It does not stop
// the switchover, which is a step of every rolling upgrade and of its rollback.
func (s *switchover) reportVersions() {
	for _, candidate := range s.candidates {
		if s.target != "" && candidate.Addr != s.target {
			continue
		}
		var older []string
		for _, n := range slices.Concat([]machine.Probe{s.master}, s.candidates) {
			if n.Version.Lacks(candidate.Version) {
				older = append(older, n.Addr+" ("+n.Version.String()+")")
			}
		}
		if len(older) > 0 {
			consequence := "some replicas cannot follow it"
			if s.master.Version.Lacks(candidate.Version) {
				consequence = "there is no way back"
			}
			s.progressf("warning: if %s (%s) is promoted, %s: %s may skip its writes or fail to load its data until upgraded, and will not confirm writes (acknowledge)",
				candidate.Addr, candidate.Version, consequence, strings.Join(older, ", "))
		}
		if candidate.Version.Lacks(s.master.Version) {
			s.progressf("warning: if %s (%s) is promoted, writes may be lost: it skips the commands of the master (%s) that it does not know, even if its offset is equal",
				candidate.Addr, candidate.Version, s.master.Version)
		}
	}
}
