package redismodel

import "time"

// WritesPaused reports whether CLIENT PAUSE WRITE is in effect.
func (n *Node) WritesPaused() bool { return n.paused() }

// Full reports whether fewer than room further connections fit into maxclients.
func (n *Node) Full(room int) bool { return len(n.conns)+room > n.setting("maxclients") }

// Lag returns how late the node receives its master's writes.
func (n *Node) Lag() time.Duration { return n.lag }

// Busy reports whether a slow script is running.
func (n *Node) Busy() bool { return n.busy || n.inScript }
