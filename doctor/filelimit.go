package doctor

import (
	"fmt"
	"syscall"

	"holdfast/config"
)

// fileOverhead is the number of descriptors needed in addition to those for clients: for HTTP,
// Sentinels, probes, new connections, epoll and files.
const fileOverhead = 1000

// CheckFileLimit returns a warning if the open-file limit is too low for the maximum number of
// clients, or "" otherwise. Each client needs one descriptor, plus one for a dedicated upstream.
// Only the hard limit matters, because Go raises the soft limit at startup.
func CheckFileLimit(l config.Limits) (warning string) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Sprintf("cannot read the open file limit: %v", err)
	}
	need := 2*uint64(l.MaxClients) + fileOverhead
	if limit.Cur >= need {
		return ""
	}
	return fmt.Sprintf("limits.max_clients %d needs %d open files, but the limit is %d; raise that limit (LimitNOFILE=, ulimit -Hn), or lower max_clients",
		l.MaxClients, need, limit.Cur)
}
