package proxy

import (
	"fmt"

	"holdfast/config"
	"holdfast/node"
)

// A replica may have been restarted without its data since it was last probed. So each new
// connection to one is checked before it carries a command of a client.

// checkReplica returns an error if the order is for a replica that must not be read from. talk is
// nil if holdfast cannot ask on the connection itself: it is a tunnel, or has no login yet.
func (req *dialRequest) checkReplica(conn *node.Conn) error {
	if req.replica == nil && req.backend.master.role != config.RoleReplica {
		return nil
	}
	var info map[string]string
	if conn != nil {
		replies, err := conn.Pipeline([]string{"INFO", "replication"}, []string{"INFO", "persistence"})
		if err != nil {
			return err
		}
		if info = map[string]string{}; replies[0].Info(info) != nil || replies[1].Info(info) != nil {
			info = nil // the client's user may lack +info
		}
	}
	if err := req.backend.master.tracker.CheckReplica(req.ctx, req.view.Master, info); err != nil {
		return fmt.Errorf("the replica %w (%w)", err, errTransient)
	}
	return nil
}

// isUncheckedReplica reports whether u leads to a replica that nobody could check, because neither holdfast
// nor the client had a login. After the client's login it is replaced by one that is checked.
func (u *upstream) isUncheckedReplica() bool {
	return !u.roleVerified && u.backend.master.role == config.RoleReplica
}

// awaitsReplica reports whether a client awaits replies from a replica. One that no longer serves
// may never answer, so the commands then wait for the next one, within hold.max_wait.
func (s *session) awaitsReplica() bool {
	return s.backend.master.role == config.RoleReplica && s.pending != nil && !s.midReply()
}
