package rights

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
)

// LoginKeys tells in a message where holdfast's own login for the nodes is configured.
const LoginKeys = "redis.admin if it is set, otherwise redis.username and redis.password or HOLDFAST_REDIS_PASSWORD"

// ListenerLogin returns the login for the commands that holdfast itself sends on behalf of l.
func ListenerLogin(cfg *config.Config, l config.Listener) config.Login {
	return cmp.Or(cfg.Redis.Admin, cfg.LoginFor(l))
}

// SharedLogin returns the login for the commands that holdfast itself sends on behalf of all listeners of
// a master.
func SharedLogin(cfg *config.Config, master string) config.Login {
	return cmp.Or(cfg.Redis.Admin, cfg.Redis.Login, cfg.Masters()[master])
}

// Need is what one login does on the nodes of a master.
type Need struct {
	Login    config.Login // may be empty
	Features []*Feature
}

// NodeNeeds returns what cfg needs on the nodes of a master.
func NodeNeeds(cfg *config.Config, master string) (needs []Need) {
	for _, f := range NodeFeatures {
		for _, l := range cfg.Listeners {
			if l.Master != master || !f.isUsedBy(cfg, l) {
				continue
			}
			login := cfg.Masters()[master]
			switch f.login {
			case listenerLogin:
				login = ListenerLogin(cfg, l)
			case sharedLogin:
				login = SharedLogin(cfg, master)
			case certificateLogin:
				login = config.Login{}
			}
			i := slices.IndexFunc(needs, func(n Need) bool { return n.Login == login })
			if i < 0 {
				i, needs = len(needs), append(needs, Need{Login: login})
			}
			needs[i].Features = appendNew(needs[i].Features, f)
		}
	}
	return needs
}

// CheckClientLogins returns an error if the node at addr refuses a login with which listeners of the master
// log in for their clients. It leaves out holdfast's own login, which the probes test.
func CheckClientLogins(ctx context.Context, servers node.Servers, cfg *config.Config, master, addr string) error {
	tested := []config.Login{cfg.Masters()[master]}
	for _, l := range cfg.Listeners {
		login := cfg.LoginFor(l)
		if l.Master != master || l.Role == config.RoleSentinel || !l.Trust && l.Password == "" || slices.Contains(tested, login) {
			continue
		}
		tested = append(tested, login)
		err := servers.WithConn(ctx, addr, login, time.Duration(cfg.Sentinel.Timeout), func(*node.Conn) error { return nil })
		if node.Refused(err) && node.LoginRefused(err) {
			return fmt.Errorf("%s refuses the login for the clients of %s (redis.username and redis.password, or the listener's): %w", addr, l.Address, err)
		}
	}
	return nil
}

// SharesUser reports whether the clients of l act as the user of one of holdfast's own logins.
func SharesUser(cfg *config.Config, l config.Listener, own config.Login) bool {
	switch login := cfg.LoginFor(l); {
	case l.Role == config.RoleSentinel || !l.Trust && l.Password == "":
		return false
	case login.Password == "":
		return l.Trust && own.Password == "" // both log in by certificate
	default:
		return own.Password != "" && cmp.Or(login.Username, "default") == cmp.Or(own.Username, "default")
	}
}
