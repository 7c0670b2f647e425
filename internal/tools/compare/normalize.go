package compare

import (
	"regexp"
	"slices"
	"strings"
)

// volatileFields lists values that differ between connections or processes even without a proxy,
// and their replacements.
var volatileFields = []struct {
	substring   string // cheap check before running the pattern
	pattern     *regexp.Regexp
	replacement string
}{
	{"\r\nid\r\n:", regexp.MustCompile(`(\$2\r\nid\r\n):\d+`), "$1:0"}, // in HELLO's reply
	{"\r\ntracking-redir-broken", regexp.MustCompile(`(tracking-redir-broken\r\n):\d+`), "$1:0"},
}

// incomparable matches scenarios that cannot be compared: those with a command whose reply varies
// between processes or calls, and those that send a lot of data after a command that blocks
// forever, because holdfast notices late when such a client disconnects.
var incomparable = regexp.MustCompile(`(?im)( |^)(command( list| info| docs)?|client (list|info)|randomkey)( \||$)|lolwut|((BL|BZ|BR)\S+ .* 0|BLOCK 0 .*)( \||$)(?s:.*)@\d{5,}`)

// isComparable reports whether both sides should give the same result for the scenario.
func (s Scenario) isComparable() bool { return !incomparable.MatchString(s.String()) }

// clientIDReply matches an integer in a position where a reply can have a client ID.
var clientIDReply = regexp.MustCompile(`(^|\r\n(?:redirect|id)\r\n):(\d+)\r\n`)

// normalize removes nondeterministic content from frames. ids maps client names to their IDs.
func normalize(frames []string, ids map[string]string) []string {
	var normalized, invalidations []string
	for _, f := range frames {
		if m := invalidationPrefix.FindString(f); m != "" {
			invalidations = append(invalidations, strings.Split(f[len(m):], "\r\n")...)
			continue
		}
		for name, id := range ids {
			if m := clientIDReply.FindStringSubmatchIndex(f); m != nil && f[m[4]:m[5]] == id {
				f = f[:m[4]] + clientIDPrefix + name + f[m[5]:]
			}
			if f[0] == '*' && len(id) > 2 && len(f) < 1000 { // an EXEC reply; elsewhere the number may not be an ID
				f = strings.ReplaceAll(f, "\r\n:"+id+"\r\n", "\r\n:"+clientIDPrefix+name+"\r\n")
			}
			if f[0] == '-' {
				f = strings.ReplaceAll(f, "'"+id+"'", "'"+clientIDPrefix+name+"'")
			}
		}
		for _, field := range volatileFields {
			if strings.Contains(f, field.substring) {
				f = field.pattern.ReplaceAllString(f, field.replacement)
			}
		}
		normalized = append(normalized, f)
	}
	for i := 0; i < len(normalized); i++ {
		n := i
		for n < len(normalized) && unsubscribeReply.MatchString(normalized[n]) {
			n++
		}
		sortUnsubscribes(normalized[i:n])
		i = max(i, n-1)
	}
	return append(normalized, summarizeInvalidations(invalidations)...)
}

// invalidationPrefix matches the start of an invalidation, as a push or as a pub/sub message.
var invalidationPrefix = regexp.MustCompile(`^(>2\r\n\$10\r\ninvalidate|[*>]3\r\n\$7\r\nmessage\r\n\$20\r\n__redis__:invalidate)\r\n`)

// summarizeInvalidations merges all invalidations into one sorted entry, which goes after the other
// frames. The server sends BCAST invalidations at the end of an event loop iteration, so their
// grouping and position depend on how the input arrived.
func summarizeInvalidations(words []string) []string {
	flushAll := slices.ContainsFunc(words, func(w string) bool { return w == "_" || w == "$-1" || w == "*-1" })
	words = slices.DeleteFunc(words, func(w string) bool { return w == "" || w[0] == '*' || w[0] == '$' })
	switch {
	case flushAll:
		words = []string{"all"}
	case len(words) == 0:
		return nil
	}
	slices.Sort(words)
	return []string{"invalidated: " + strings.Join(slices.Compact(words), " ")}
}

var unsubscribeReply = regexp.MustCompile(`^[*>]3\r\n\$\d+\r\n[ps]?unsubscribe\r\n`)

// sortUnsubscribes sorts unsubscribe confirmations by channel, because the server sends them in
// hash table order. The counts of remaining subscriptions keep their positions.
func sortUnsubscribes(frames []string) {
	if len(frames) < 2 {
		return
	}
	channels, counts := make([]string, len(frames)), make([]string, len(frames))
	for i, f := range frames {
		at := strings.LastIndexByte(f, ':')
		channels[i], counts[i] = f[:at], f[at:]
	}
	slices.Sort(channels)
	for i := range frames {
		frames[i] = channels[i] + counts[i]
	}
}
