package compare

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
)

const (
	adminName     = "operator"
	adminPassword = "operator"
)

// serverPair is a master and its replica, with an admin connection to each.
type serverPair struct {
	cluster *redistest.Cluster
	users   []Command
	admins  []*conn // indexed by node
	master  int     // index of the current master
}

// password returns the password of the default user, which is also the listener's.
func (cfg Config) password() string {
	if cfg.Password {
		return "pw"
	}
	return ""
}

// defaultUserOnly replaces aclUsers for a listener with a password, which supports no other users.
var defaultUserOnly = []Command{
	{"ACL", "SETUSER", "default", "reset", "on", ">pw", "~*", "&*", "+@all"},
}

// aclUsers creates the same users on every server.
var aclUsers = []Command{
	{"ACL", "SETUSER", "all", "reset", "on", ">pw", "~*", "&*", "+@all"},
	{"ACL", "SETUSER", "some", "reset", "on", ">pw", ">other", "~s*", "~l*", "&ch*", "+@all", "-select", "-client", "-@scripting"},
	{"ACL", "SETUSER", "reader", "reset", "on", ">pw", "~*", "resetchannels", "+@read", "+select", "+hello", "+client", "+multi", "+exec"},
	{"ACL", "SETUSER", "sel", "reset", "on", ">pw", "~s*", "&ch*", "+@connection", "+@transaction", "+@string", "+@pubsub", "+acl|whoami", "(+@list ~l*)", "(+@read +@write %R~h*)"},
	{"ACL", "SETUSER", "gone", "reset", "off", ">pw", "~*", "+@all"},
	{"ACL", "SETUSER", "default", "reset", "on", "nopass", "~*", "&*", "+@all"},
}

func startServers(ctx context.Context, cfg Config) (*serverPair, error) {
	c, err := redistest.Start(ctx, redistest.Options{Server: cfg.Server, Replicas: 1, Args: []string{"--enable-debug-command", "yes",
		"--user", adminName, "on", ">" + adminPassword, "~*", "&*", "+@all",
		"--masteruser", adminName, "--masterauth", adminPassword}})
	if err != nil {
		return nil, err
	}
	s := &serverPair{cluster: c, users: aclUsers}
	if cfg.Password {
		s.users = defaultUserOnly
	}
	for _, n := range c.Nodes {
		a, err := dial(n.Addr)
		if err == nil {
			s.admins = append(s.admins, a)
			_, err = a.roundTrip(1, Command{"AUTH", adminName, adminPassword})
		}
		if err == nil {
			_, err = a.roundTrip(len(s.users), s.users...)
		}
		if err != nil {
			s.stop()
			return nil, err
		}
	}
	return s, nil
}

func (s *serverPair) stop() {
	for _, a := range s.admins {
		a.nc.Close()
	}
	s.cluster.Stop()
}

func (s *serverPair) masterAddr() string { return s.cluster.Nodes[s.master].Addr }

// doMaster runs commands on the master.
func (s *serverPair) doMaster(commands ...Command) ([]string, error) {
	return s.admins[s.master].roundTrip(len(commands), commands...)
}

// doAll runs commands on every node. It is for commands that are not replicated.
func (s *serverPair) doAll(commands ...Command) error {
	for _, a := range s.admins {
		if _, err := a.roundTrip(len(commands), commands...); err != nil {
			return err
		}
	}
	return nil
}

// reset removes all data, scripts and functions. If reconfigured is set, it also restores the users
// and the configuration.
func (s *serverPair) reset(reconfigured bool) error {
	if reconfigured {
		if err := s.doAll(append(slices.Clip(s.users), Command{"CONFIG", "SET", "proto-max-bulk-len", "512mb", "notify-keyspace-events", "", "maxmemory", "0"})...); err != nil {
			return err
		}
	}
	if err := s.doAll(Command{"SCRIPT", "FLUSH"}); err != nil {
		return err
	}
	replies, err := s.doMaster(Command{"FLUSHALL"}, Command{"FUNCTION", "FLUSH"})
	if err == nil && strings.Join(replies, "") != "+OK\r\n+OK\r\n" {
		err = fmt.Errorf("resetting %s failed: %q", s.masterAddr(), replies)
	}
	return err
}

var blockedClientsField = regexp.MustCompile(`blocked_clients:\d+`)

// emptyState is the state of a server with no data, blocked clients or subscribers.
const emptyState = "data +0000000000000000000000000000000000000000, blocked_clients:0, channels  *0, patterns :0"

// state summarizes the master's data digest, blocked clients and subscriptions.
func (s *serverPair) state() (string, error) {
	replies, err := s.doMaster(Command{"DEBUG", "DIGEST"}, Command{"INFO", "clients"}, Command{"PUBSUB", "CHANNELS"}, Command{"PUBSUB", "NUMPAT"})
	if err != nil {
		return "", err
	}
	channels := strings.Split(replies[2], "\r\n")
	slices.Sort(channels)
	return fmt.Sprintf("data %s, %s, channels %s, patterns %s", strings.TrimSpace(replies[0]),
		blockedClientsField.FindString(replies[1]), strings.Join(channels, " "), strings.TrimSpace(replies[3])), nil
}

// awaitSync waits until the replica has caught up with the master.
func (s *serverPair) awaitSync() error {
	for deadline := time.Now().Add(serverTimeout); ; pollConns(nil, 0, time.Millisecond) {
		var offsets [2]string
		linked := false
		for i, a := range s.admins {
			info, err := a.roundTrip(1, Command{"INFO", "replication"})
			if err != nil {
				return err
			}
			offsets[i] = replOffsetField.FindString(info[0])
			linked = linked || strings.Contains(info[0], "master_link_status:up")
		}
		if linked && offsets[0] == offsets[1] {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the replica of %s did not catch up: %v", s.masterAddr(), offsets)
		}
	}
}

var replOffsetField = regexp.MustCompile(`master_repl_offset:\d+`)
