package doctor

import (
	"fmt"
	"syscall"

	"holdfast/config"
)

// fileOverhead is how many descriptors are needed besides those for clients: for HTTP, Sentinels,
// probes, new connections, epoll, files.
const fileOverhead = 1000

// Files returns a warning if there are too few file descriptors for all permitted clients: each
// needs one, and a second for its own connection to the master. Only the hard limit matters,
// because Go raises the soft limit at the start.
func Files(l config.Limits) (warning string) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Sprintf("the limit of open files cannot be read: %v", err)
	}
	need := 2*uint64(l.MaxClients) + fileOverhead
	if limit.Cur >= need {
		return ""
	}
	return fmt.Sprintf("limits.max_clients %d needs %d open files, but the limit is %d; raise that limit (ulimit -Hn, LimitNOFILE=), or lower max_clients",
		l.MaxClients, need, limit.Cur)
}
