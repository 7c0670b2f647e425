package configkey

import (
	"iter"
	"strings"
)

// Settings are the arguments of --set, in order. They are one string, so that a struct that has them
// stays comparable.
type Settings string

const terminator = "\x00" // cannot occur in an argument

// With returns s with one more setting.
func (s Settings) With(key, value string) Settings {
	return s + Settings(key+"="+value+terminator)
}

// All yields each key as it was written, and its value.
func (s Settings) All() iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for setting := range strings.SplitSeq(string(s), terminator) {
			if key, value, ok := strings.Cut(setting, "="); ok && !yield(key, value) {
				return
			}
		}
	}
}

// Has reports whether one of the settings is for key, in any of its spellings.
func (s Settings) Has(key string) bool {
	key = Fold(key)
	for written := range s.All() {
		written = Fold(strings.Replace(written, "[]", "[0]", 1))
		// Without a prefix, redis is the top-level section and not that of the listener.
		if key == written || key == written+".enabled" || key == Listener+written && !strings.HasPrefix(written, "redis.") {
			return true
		}
	}
	return false
}
