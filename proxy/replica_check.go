package proxy

import "holdfast/config"

// A replica may have restarted without its data since it was last probed, so every new connection
// to a replica is checked before it carries client commands (see package connect).

// isUncheckedReplica reports whether u is connected to a replica that could not be checked because
// neither holdfast nor the client had credentials. Once the client logs in, u is replaced with a
// checked connection.
func (u *upstream) isUncheckedReplica() bool {
	return !u.roleVerified && u.backend.master.role == config.RoleReplica
}

// awaitsReplica reports whether a client is waiting for replies from a replica. A replica that no
// longer serves may never reply, so the commands are then held for the next one, for up to
// hold.max_wait.
func (s *session) awaitsReplica() bool {
	return s.backend.master.role == config.RoleReplica && s.pending != nil && !s.midReply()
}
