// Package rights tests whether a server would accept a login or a command, without changing it.
package rights

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/node"
)

// IsForbidden reports whether err says that the login may not run a command. For EXEC, NOPERM comes
// after EXECABORT.
func IsForbidden(err error) bool {
	return node.Refused(err) && (strings.Contains(err.Error(), "NOPERM") || strings.Contains(err.Error(), "NOAUTH"))
}

// CheckFailover returns the refusal if the user of c may not send SENTINEL FAILOVER. It names a master
// that does not exist, which Sentinel looks up only after it has checked the ACL.
func CheckFailover(c *node.Conn) error {
	_, err := c.Do("SENTINEL", "FAILOVER", "holdfast-check-"+rand.Text())
	if node.Refused(err) && !IsForbidden(err) {
		return nil
	}
	return err
}

// ReplicaLogin returns the login with which a node connects to its master, if its settings show it.
func ReplicaLogin(settings map[string]string) (login config.Login, known bool) {
	password, known := settings["masterauth"]
	return config.Login{Username: settings["masteruser"], Password: config.Secret(password)}, known
}

// CheckReplicaLogin logs in to a node as a replica would. If the node rejects that, the error is a
// node.Refusal.
func CheckReplicaLogin(ctx context.Context, servers node.Servers, addr string, login config.Login, timeout time.Duration) error {
	err := servers.WithConn(ctx, addr, login, timeout, func(c *node.Conn) (err error) {
		switch {
		case login.Password == "" && c.Greeting == nil: // without HELLO, nothing has needed a login yet
			if _, err = c.Do("PING"); node.Refused(err) && !node.LoginRefused(err) {
				return nil
			}
		case login.Password != "" && login.Username == "":
			_, err = c.Do("AUTH", string(login.Password)) // unlike HELLO, AUTH fails if the node has no password
		}
		return err
	})
	if login.Password == "" && node.Refused(err) && node.LoginRefused(err) {
		return node.Refusal("masterauth is not set")
	}
	return err
}

// CheckReplication returns a node.Refusal if the node of c says that a replica with this login may not
// replicate from it. PSYNC itself could start a full copy, so it asks with ACL DRYRUN, and finds nothing
// before Redis 7 or if the user of c may not run that.
func CheckReplication(c *node.Conn, login config.Login) error {
	user := "default"
	if login.Password != "" { // otherwise a replica ignores masteruser
		user = cmp.Or(login.Username, user)
	}
	for _, command := range [][]string{{"PSYNC", "?", "-1"}, {"REPLCONF"}} {
		reply, err := c.Do(append([]string{"ACL", "DRYRUN", user}, command...)...)
		if node.Refused(err) {
			return nil
		} else if err != nil {
			return err
		}
		if result, _ := reply.Text(); result != "OK" {
			return node.Refusal("user " + user + " may not run " + command[0])
		}
	}
	return nil
}
