package acl

import (
	"context"
	"errors"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// commandsMaxAge is how long a command table is kept. Only loading a module changes it.
const commandsMaxAge = time.Minute

// poller lists the users of a node, on a connection that it keeps open.
type poller struct {
	*Options
	conn  *node.Conn // nil if not connected
	addr  string
	login config.Login

	certUser   string
	commands   commandTable
	commandsAt time.Time
}

func (p *poller) close() {
	if p.conn != nil {
		p.conn.Close()
	}
	*p = poller{Options: p.Options}
}

// poll returns the users of the node at addr.
func (p *poller) poll(ctx context.Context, addr string, login config.Login) (*Users, error) {
	if p.conn != nil && p.addr == addr && p.login == login {
		if users, err := p.list(); !node.IsConnClosed(err) { // Sentinel closes connections when it reconfigures a node
			return users, err
		}
	}
	p.close()
	conn, err := p.Nodes.Connect(ctx, addr, login, p.Timeout)
	if err != nil {
		return nil, err
	}
	p.conn, p.addr, p.login = conn, addr, login
	switch {
	case login.Password == "" && p.Nodes.TLS.CertFile != "":
		err = p.askCertUser(conn)
	case p.NeedsCertUser:
		err = p.Nodes.WithConn(ctx, addr, config.Login{}, p.Timeout, p.askCertUser)
	}
	if err != nil && !isDenied(err) {
		p.close()
		return nil, err
	}
	return p.list()
}

// askCertUser asks for the user of a connection that has sent no password.
func (p *poller) askCertUser(conn *node.Conn) error {
	reply, err := conn.Do("ACL", "WHOAMI")
	if err == nil {
		p.certUser, _ = reply.Text()
	}
	return err
}

// list queries the open connection, and closes it after an error.
func (p *poller) list() (users *Users, err error) {
	defer func() {
		if err != nil {
			p.close()
		}
	}()
	users = &Users{AskedAt: time.Now(), CertUser: p.certUser, version: p.conn.Greeting.Version()}
	reply, err := p.conn.Do("ACL", "LIST")
	if isRefusal(err, "ERR unknown command") && p.predatesUsers() {
		rule := "nopass"
		if password := config.CurrentLogin(p.login).Password; password != "" {
			rule = hashRule(string(password))
		}
		users.byName = parseUsers([]string{"user default on ~* +@all " + rule})
		p.close() // only a new login shows whether the password is still valid
		return users, nil
	}
	if err != nil {
		return nil, err
	}
	lines, err := reply.Strings()
	if err != nil {
		return nil, err
	}
	users.byName = parseUsers(lines)
	if users.restrictsAnyone() && time.Since(p.commandsAt) >= commandsMaxAge {
		replies, err := p.conn.Pipeline([]string{"COMMAND"})
		if err != nil {
			return nil, err
		}
		p.commands, p.commandsAt = parseCommands(replies[0]), time.Now()
	}
	users.commands = p.commands
	return users, nil
}

// predatesUsers tells a server before Redis 6 from one on which ACL is renamed.
func (p *poller) predatesUsers() bool {
	info, err := nodeinfo.Query(p.conn, "server")
	return err == nil && info.Version.Known() && info.Version.Major < 6
}

func isRefusal(err error, prefixes ...string) bool {
	var refusal node.Refusal
	for _, prefix := range prefixes {
		if errors.As(err, &refusal) && strings.HasPrefix(string(refusal), prefix) {
			return true
		}
	}
	return false
}

// isDenied reports whether another attempt with the same login would fail too.
func isDenied(err error) bool {
	return node.Refused(err) && !isRefusal(err, "BUSY", "LOADING", "ERR max number of clients")
}
