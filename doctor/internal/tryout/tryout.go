// Package tryout connects to a server with go-redis, as an application would, and sends only
// commands that change nothing. It is the only user of go-redis in the program.
//
// It sends neither CLIENT SETNAME nor CLIENT SETINFO, which an application's user may lack.
//
// Each function makes one attempt, limits the size of replies, and returns when its context is
// done. It closes all its connections, which ends the goroutines of go-redis.
package tryout

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/go-redis/v9/maintnotifications"

	"holdfast/config"
)

const (
	key      = "holdfast" // need not exist
	disabled = -1         // go-redis takes 0 to mean its default
)

// silenceLog stops go-redis from logging to stderr. It has one logger for the process.
var silenceLog = sync.OnceFunc(logging.Disable)

// Server says how to connect and log in to one address.
type Server struct {
	Address string
	Login   config.Login
	Dial    func(context.Context) (net.Conn, error) // returns a connection that is ready for commands
}

// Greeting is a server's reply to HELLO. It is empty if the server refuses that command.
type Greeting struct {
	Role     config.Role
	ClientID int64
}

// Read reads a key from s. The greeting may be set even if there is an error.
func Read(ctx context.Context, s Server) (Greeting, error) {
	client := redis.NewClient(s.options(ctx))
	defer client.Close()
	greeting, err := hello(ctx, client.Process)
	if err == nil {
		err = readKey(ctx, client)
	}
	return greeting, redact(err, s)
}

// MasterAddress asks the Sentinel s for the address of a master. The greeting may be set even if
// there is an error.
func MasterAddress(ctx context.Context, s Server, master string) (Greeting, string, error) {
	client := redis.NewSentinelClient(s.options(ctx))
	defer client.Close()
	greeting, err := hello(ctx, client.Process)
	if err != nil {
		return greeting, "", redact(err, s)
	}
	hostPort, err := client.GetMasterAddrByName(context.WithoutCancel(ctx), master).Result()
	switch {
	case err == redis.Nil:
		return greeting, "", fmt.Errorf("no master is named %q", master)
	case err != nil:
		return greeting, "", redact(err, s)
	case len(hostPort) != 2:
		return greeting, "", fmt.Errorf("the address of master %q is not a host and a port", master)
	}
	return greeting, net.JoinHostPort(hostPort[0], hostPort[1]), nil
}

// ReadThrough reads a key with the failover client, from the master or a replica that endpoint
// names. It returns the named address, if it got that far. It connects to that address only if
// lookUp returns a Server for it.
//
// endpoint must be holdfast's own: the failover client panics in its own goroutines on replies of
// an unexpected shape.
func ReadThrough(ctx context.Context, endpoint Server, master string, replica bool, lookUp func(address string) (Server, error)) (named string, err error) {
	silenceLog()
	var data atomic.Pointer[Server] // go-redis dials in other goroutines
	data.Store(new(Server))
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: master, ReplicaOnly: replica, SentinelAddrs: []string{endpoint.Address}, SentinelPassword: string(endpoint.Login.Password),
		Dialer: func(_ context.Context, _, address string) (net.Conn, error) {
			if address == endpoint.Address {
				return endpoint.connect(ctx)
			}
			s, err := lookUp(address)
			s.Address = address
			if data.Store(&s); err != nil {
				return nil, err
			}
			return s.connect(ctx)
		},
		CredentialsProvider: func() (string, string) { // called after the dial
			login := data.Load().Login
			return login.Username, string(login.Password)
		},
		AuthEmptyPassword: true, DisableIdentity: true,
		MaxRetries: disabled, DialerRetries: 1, DialTimeout: disabled, ReadTimeout: disabled, WriteTimeout: disabled,
	})
	defer client.Close()
	err = readKey(ctx, client)
	s := *data.Load()
	return s.Address, redact(redact(err, s), endpoint)
}

// options returns the options for one attempt. Only the connection observes ctx, and go-redis gets
// a context that never ends, so that an error says which step took too long.
func (s Server) options(ctx context.Context) *redis.Options {
	silenceLog()
	return &redis.Options{
		Addr: s.Address, Dialer: func(context.Context, string, string) (net.Conn, error) { return s.connect(ctx) },
		Username: s.Login.Username, Password: string(s.Login.Password), AuthEmptyPassword: true, DisableIdentity: true,
		MaxRetries: disabled, DialerRetries: 1, DialTimeout: disabled, ReadTimeout: disabled, WriteTimeout: disabled,
		// A notification could make go-redis connect to another address.
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
}

func (s Server) connect(ctx context.Context) (net.Conn, error) {
	nc, err := s.Dial(ctx)
	if err != nil {
		return nil, err
	}
	return newCheckedConn(ctx, nc), nil
}

// hello repeats the HELLO with which go-redis opens a connection, because go-redis drops that
// reply.
func hello(ctx context.Context, process func(context.Context, redis.Cmder) error) (Greeting, error) {
	ctx = context.WithoutCancel(ctx)
	cmd := redis.NewMapStringInterfaceCmd(ctx, "hello", 3)
	if err := process(ctx, cmd); err != nil {
		if HasCode(err, "ERR unknown command", "NOPROTO") {
			err = nil
		}
		return Greeting{}, err
	}
	var g Greeting
	fields := cmd.Val()
	g.ClientID, _ = fields["id"].(int64)
	switch {
	case fields["mode"] == "sentinel":
		g.Role = config.RoleSentinel
	case fields["role"] == "master":
		g.Role = config.RoleMaster
	case fields["role"] == "replica":
		g.Role = config.RoleReplica
	}
	return g, nil
}

// readKey sends a command that only a node can answer, and whose reply is small whatever the key
// holds.
func readKey(ctx context.Context, client *redis.Client) error {
	return client.Exists(context.WithoutCancel(ctx), key).Err()
}

// HasCode reports whether err is an error reply that begins with one of the codes.
func HasCode(err error, codes ...string) bool {
	var reply redis.Error
	if errors.As(err, &reply) {
		for _, code := range codes {
			if strings.HasPrefix(reply.Error(), code) {
				return true
			}
		}
	}
	return false
}

// redactedError is an error whose text has no password.
type redactedError struct {
	text  string
	cause error
}

func (e redactedError) Error() string { return e.text }
func (e redactedError) Unwrap() error { return e.cause }

// redact removes the password from err, because a server may quote a command that it refuses. Redis
// truncates the arguments that it quotes, so they are removed as a whole.
func redact(err error, s Server) error {
	if err == nil || s.Login.Password == "" {
		return err
	}
	text, _, _ := strings.Cut(err.Error(), ", with args beginning with")
	return redactedError{strings.ReplaceAll(text, string(s.Login.Password), s.Login.Password.String()), err}
}
