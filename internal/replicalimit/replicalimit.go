// Package replicalimit limits the replicas of one master, because a Sentinel can list any number.
package replicalimit

const (
	// Listed limits the replicas that are kept in memory. It is high, because a Sentinel also lists
	// every replica that is gone.
	Listed = 1000
	// Examined limits the replicas that are queried, checked or shown.
	Examined = 100
	// Lag limits the bytes that a replica is expected to make up while clients are held.
	Lag = 64 << 20
)

// First returns the replicas to examine.
func First[T any](replicas []T) []T { return replicas[:min(len(replicas), Examined)] }
