// Package redismodel models Redis servers on a simulated network, as holdfast and its clients see
// them: logins, databases, transactions, blocking commands, pub/sub, scripts, cursors and
// replication. Tests compare it with real servers.
//
// It leaves out:
//   - Commands that are not in [handlers], all types but strings and lists, expiry and eviction.
//   - Lua. Only the scripts that this package exports can be run, and none can be killed.
//   - ACL permissions, TLS, client tracking, MONITOR and output buffer limits.
//   - Glob patterns other than a trailing "*".
//   - The cost of commands. They take no time, and timeouts are exact instead of up to 100 ms late.
//   - Sockets for replication. A link is a queue with a delay, and does not count for maxclients.
//   - Automatic snapshots, including the one that a full resynchronization leaves on disk.
//
// To add a command, add it to [handlers] and run "go test -run TestCommandTable -update".
package redismodel
