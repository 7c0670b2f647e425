package rights

import (
	"cmp"
	"slices"

	"holdfast/config"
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

// NodeNeeds returns what cfg needs on the nodes of a master. With redis.admin there is only one Need.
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
