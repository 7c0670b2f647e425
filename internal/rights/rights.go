// Package rights lists the ACL rules that holdfast needs, and tests whether a server would accept a
// login or a command, without changing it.
package rights

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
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

// ErrNoMulti means that CheckCommands could not check anything.
var ErrNoMulti = errors.New("MULTI failed")

// CheckCommands queues commands in a transaction that it never executes, so c must be closed next.
// Redis checks names and ACLs when it queues a command.
func CheckCommands(c *node.Conn, commands ...[]string) error {
	if _, err := c.Do("MULTI"); err != nil {
		return fmt.Errorf("%w: %w", ErrNoMulti, err)
	}
	for _, command := range commands {
		// Redis 7.0 queues no command while it is over its maxmemory, but checks that last.
		if _, err := c.Do(command...); err != nil && !strings.HasPrefix(err.Error(), "OOM ") {
			return err
		}
	}
	return nil
}

// CheckSentinel returns the refusal if the user of c may not send SENTINEL subcommand NAME args. It names
// a master that does not exist, which Sentinel looks up only after it has checked the ACL.
func CheckSentinel(c *node.Conn, subcommand string, args ...string) error {
	_, err := c.Do(append([]string{"SENTINEL", subcommand, "holdfast-check-" + rand.Text()}, args...)...)
	if node.Refused(err) && !IsForbidden(err) {
		return nil
	}
	return err
}

// CheckSentinelSet is CheckSentinel for SET, whose arguments are counted before the ACL is checked.
func CheckSentinelSet(c *node.Conn) error { return CheckSentinel(c, "SET", "option", "value") }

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
