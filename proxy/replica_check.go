package proxy

import (
	"fmt"

	"holdfast/config"
	"holdfast/node"
)

// A replica may have restarted without its data since it was last probed, so every new connection
// to a replica is checked before it carries client commands.

// checkReplica returns an error if the dial request is for a replica that must not be read from.
// conn is nil if holdfast cannot query the new connection itself, because it is a tunnel or is not
// logged in yet.
func (req *dialRequest) checkReplica(conn *node.Conn) error {
	if req.replica == nil && req.backend.master.role != config.RoleReplica {
		return nil
	}
	var info map[string]string
	if conn != nil {
		replies, err := conn.Pipeline([]string{"INFO", "replication"}, []string{"INFO", "persistence"}, []string{"INFO", "server"})
		if err != nil {
			return err
		}
		if info = map[string]string{}; replies[0].Info(info) != nil || replies[1].Info(info) != nil || replies[2].Info(info) != nil {
			info = nil // the client's user may lack +info
		}
	}
	if err := req.backend.master.tracker.CheckReplica(req.ctx, req.view.Master, info); err != nil {
		return fmt.Errorf("the replica %w (%w)", err, errTransient)
	}
	return nil
}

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
