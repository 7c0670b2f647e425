package proxy

import (
	"bytes"
	"slices"
	"time"
)

// Most libraries close their connection after a timeout, which drops their held commands. Those in
// this file stay connected, so a held command can run after the application has given up on it.

// lingeringLibrary is a client library that stays connected after a timeout.
type lingeringLibrary struct {
	prefix  string // of the name in CLIENT SETINFO, in any case
	name    string
	timeout time.Duration // the default
	setting string
}

// lingeringLibraries omits ioredis, which has no timeout by default.
var lingeringLibraries = [...]lingeringLibrary{
	{"glide", "Valkey GLIDE", 250 * time.Millisecond, "requestTimeout"}, // GlideJS, GlidePy, GlideJava and so on
	{"se.redis", "StackExchange.Redis", 5 * time.Second, "syncTimeout and asyncTimeout"},
	{"nredisstack", "NRedisStack", 5 * time.Second, "syncTimeout and asyncTimeout"}, // renames StackExchange.Redis
	{"lettuce", "Lettuce", time.Minute, "timeout"},
	{redissonPrefix, "Redisson", 3 * time.Second, "timeout"},
}

// redissonPrefix also matches the name of a connection, because Redisson sends no CLIENT SETINFO.
const redissonPrefix = "redisson"

// findLingeringLibrary returns an index into lingeringLibraries, or -1.
func findLingeringLibrary(library, clientName []byte) int {
	if len(library) == 0 {
		if !hasPrefixFold(clientName, redissonPrefix) {
			return -1
		}
		library = clientName
	}
	return slices.IndexFunc(lingeringLibraries[:], func(l lingeringLibrary) bool { return hasPrefixFold(library, l.prefix) })
}

func hasPrefixFold(name []byte, prefix string) bool {
	return len(name) >= len(prefix) && bytes.EqualFold(name[:len(prefix)], []byte(prefix))
}

// timesOutWithoutClosing reports whether the client's library is known to stay connected after a
// timeout. It does not allocate.
func (s *session) timesOutWithoutClosing() bool { return s.lingeringLibrary() >= 0 }

// lingeringLibrary returns the index of the client's library in lingeringLibraries, or -1.
func (s *session) lingeringLibrary() int {
	library := s.state.Library()
	if library == nil {
		library = []byte(s.extras().library)
	}
	return findLingeringLibrary(library, s.state.Name())
}
