package connect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// login logs in and checks the node's role.
func (h *handshake) login() error {
	if h.Purpose == Control {
		return h.loginAndCheckRunID()
	}
	var options []string
	if h.Purpose == ReplicaReads { // other upstreams are named when they get their first client
		options = []string{"SETNAME", "holdfast"}
	}
	var err error
	anonymous := !h.Plan.IsClientLogin && h.Plan.Login.Password == ""
	switch {
	case h.Plan.IsClientLogin:
		err = h.LoginAs(h.Plan.Login.Username, h.Plan.Login.Password, h.RESP3, options...)
	case anonymous && !h.Plan.AllowCertLogin && h.certificate != nil:
		err = h.helloAsDefault(h.RESP3, options)
	default:
		err = h.Login(h.Plan.Login, h.RESP3, options...)
	}
	h.result.HasHello = h.Greeting != nil || isErrorReply(err, "NOAUTH HELLO")
	var role string
	if err == nil {
		role, err = h.identify()
	}
	var refusal node.Refusal
	switch {
	case anonymous && h.Plan.AllowCertLogin && isErrorReply(err, "NOAUTH"):
		return OwnLoginError{errCertLoginNotGranted}
	case anonymous && isErrorReply(err, "NOAUTH"):
		// The client will log in itself. If the View has not verified the role, it is checked after
		// that login.
		h.result.RoleVerified, h.result.LoginRequired = h.View.Proven, true
		return nil
	case errors.As(err, &refusal):
		return h.classifyLoginError("-" + string(refusal))
	case err != nil:
		return err
	}
	return h.checkRole(role)
}

// HasRole reports whether a node that reports this role has the wanted one.
func HasRole(role string, want config.Role) bool {
	return (role == "master") == (want == config.RoleMaster)
}

// checkRole returns an error if role is wrong for the requested connection. While no master is
// serving, the reads of a master's listener may still go to a replica that has been promoted.
func (h *handshake) checkRole(role string) error {
	if role == "" || h.Purpose != ReplicaReads && HasRole(role, h.Role) || h.Purpose == ReplicaReads && (role != "master" || h.Role == config.RoleMaster && !h.Tracker.View().Serving()) {
		return nil
	}
	return errors.New("reports role:" + role)
}

// identify records the connection's id, and returns the node's role or "". A server without HELLO
// must be asked for both, and only then shows that it requires a login.
func (h *handshake) identify() (role string, err error) {
	switch {
	case h.Greeting != nil:
		h.result.RoleVerified = true
		h.result.ID, _ = command.ReplaceMapInt(h.Greeting, "id", 0)
		return h.Greeting.Role(), nil
	case h.RESP3:
		return "", &ReplayError{"HELLO", "-NOPROTO the node does not support RESP3"}
	}
	replies, err := h.Pipeline([]string{"ROLE"}, []string{"CLIENT", "ID"})
	if err != nil {
		return "", err
	}
	if id, ok := resp.Int(replies[1]); ok && id > 0 { // since Redis 5
		h.result.ID = uint64(id)
	}
	switch err := replies[0].Err(); {
	case isErrorReply(err, "NOAUTH"):
		return "", err
	case err != nil:
		h.result.RoleVerified = h.View.Proven
		return "", nil
	}
	h.result.RoleVerified = true
	first, _ := resp.FirstTwo(replies[0])
	return string(first), nil
}

// checkReplica returns an error if the connection is to a replica that must not be read from. It
// may have restarted without its data since it was last probed. conn is nil if holdfast cannot
// query the new connection itself, because it is a tunnel or is not logged in yet.
func (h *handshake) checkReplica(ctx context.Context, conn *node.Conn) error {
	if h.Purpose != ReplicaReads && h.Role != config.RoleReplica {
		return nil
	}
	var info map[string]string
	if conn != nil {
		replies, err := conn.Pipeline(nodeinfo.InfoCommands("replication", "persistence", "server")...)
		if err != nil {
			return err
		}
		info = map[string]string{}
		if replies[0].Info(info) != nil || replies[1].Info(info) != nil || replies[2].Info(info) != nil {
			info = nil // the client's user may lack +info
		}
	}
	if err := h.Tracker.CheckReplica(ctx, h.View.Master, info); err != nil {
		return fmt.Errorf("the replica %w (%w)", err, ErrTransient)
	}
	return nil
}

// loginAndCheckRunID is the handshake of a control connection. It checks the run id because a
// restarted server may have lost earlier writes. Without a run id, it is checked like a client's
// connection.
func (h *handshake) loginAndCheckRunID() error {
	if err := h.LoginAsHoldfast(h.Plan.Login); err != nil {
		return err
	}
	switch info, err := nodeinfo.Query(h.Conn, "server"); {
	case err != nil && !node.Refused(err):
		return err
	case info.RunID == "" || h.View.RunID == "":
		h.beginRestartCheck()
	case info.RunID != h.View.RunID:
		return errRestarted
	}
	return nil
}

// classifyLoginError distinguishes between a refusal of the client's login, a refusal of holdfast's
// login, and a node that is not ready.
func (h *handshake) classifyLoginError(reply string) error {
	denied := strings.HasPrefix(reply, "-WRONGPASS") || strings.HasPrefix(reply, "-NOPERM") || strings.HasPrefix(reply, "-ERR invalid password")
	switch {
	case strings.HasPrefix(reply, "-ERR max number of clients"):
		return ErrNodeFull
	case denied && h.Plan.IsClientLogin:
		return &ReplayError{"login", reply}
	case denied:
		return OwnLoginError{fmt.Errorf("login as user %q refused: %s (check redis.username and redis.password or HOLDFAST_REDIS_PASSWORD)", h.Plan.Login.Username, reply)}
	}
	return fmt.Errorf("login refused: %s", reply)
}

// replay restores the client's state on the new connection.
func (h *handshake) replay(steps []command.Step) error {
	if at := slices.IndexFunc(steps, func(st command.Step) bool { return st.Alone }); at >= 0 && len(steps) > 1 {
		for _, part := range [][]command.Step{steps[:at], steps[at : at+1], steps[at+1:]} {
			if err := h.replay(part); err != nil {
				return err
			}
		}
		return nil
	}
	var out []byte
	for _, st := range steps {
		if st.What == "CLIENT" && h.result.HasHello {
			st.Cmd = NameWithHello(st.Cmd, h.RESP3)
		}
		out = append(out, st.Cmd...)
	}
	if len(out) == 0 {
		return nil
	}
	if err := h.SendRaw(out); err != nil {
		return err
	}
	for _, st := range steps {
		for i := 0; i < st.Replies; {
			reply, err := h.Next()
			if err != nil {
				return err
			}
			if command.IsMessageFrame(reply) && !isHelloReply(reply) {
				h.result.Messages = append(h.result.Messages, reply...)
				continue
			}
			i++
			if st.What == "login" {
				reply = reply.Redacted("AUTH")
			}
			line, _, _ := bytes.Cut(reply, []byte("\r\n"))
			switch {
			case st.Soft && command.ClassifyRefusal(reply) != command.RefusalNone:
				return fmt.Errorf("%s refused: %s (%w)", st.What, line, ErrRequeueLater)
			case bytes.HasPrefix(reply, []byte("-BUSY ")): // also for a soft step, whose state would be lost
				return &BusyError{string(line)}
			case reply[0] != '-' || st.Soft:
			case isTransientError(reply):
				return fmt.Errorf("%s refused: %s (%w)", st.What, line, ErrTransient)
			case bytes.HasPrefix(reply, []byte("-NOAUTH")):
				return &ReplayError{"login", string(line)}
			default:
				return &ReplayError{st.What, string(line)}
			}
		}
	}
	return nil
}

// NameWithHello turns a CLIENT SETNAME into a HELLO, which needs no right. resp3 must be the connection's
// protocol. Any other command is returned unchanged.
func NameWithHello(cmd []byte, resp3 bool) []byte {
	var argBuf [4][]byte
	switch args := resp.Args(argBuf[:0], cmd); {
	case len(args) != 3 || !command.Is(args[1], "setname"):
		return cmd
	case resp3:
		return command.Encode("HELLO", "3", "SETNAME", string(args[2]))
	default:
		return command.Encode("HELLO", "2", "SETNAME", string(args[2]))
	}
}

// isHelloReply tells the reply to HELLO from a message, which is an array too in RESP2.
func isHelloReply(reply []byte) bool {
	first, _ := resp.FirstTwo(reply)
	return string(first) == "server"
}

// isTransientError reports whether an error reply is temporary, for example because the node is
// loading its data.
func isTransientError(reply []byte) bool {
	for _, prefix := range []string{"-LOADING ", "-MASTERDOWN ", "-TRYAGAIN ", "-OOM "} {
		if bytes.HasPrefix(reply, []byte(prefix)) {
			return true
		}
	}
	return false
}
