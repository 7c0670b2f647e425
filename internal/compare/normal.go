package compare

import (
	"regexp"
	"slices"
	"strings"
)

// What differs from one connection or one process to the next, whoever answers,
// and what stands in its place. All of it is here.
var volatileFields = []struct {
	substring   string // else there is no need to look for it
	pattern     *regexp.Regexp
	replacement string
}{
	{"\r\nid\r\n:", regexp.MustCompile(`(\$2\r\nid\r\n):\d+`), "$1:0"}, // in HELLO's reply
	{"\r\ntracking-redir-broken", regexp.MustCompile(`(tracking-redir-broken\r\n):\d+`), "$1:0"},
}

// incomparable is what gives another answer with each process or each time; and much that
// is sent behind a command that waits for good, for holdfast sees the end of such a
// client late.
var incomparable = regexp.MustCompile(`(?im)( |^)(command( list| info| docs)?|client (list|info)|randomkey)( \||$)|lolwut|((BL|BZ|BR)\S+ .* 0|BLOCK 0 .*)( \||$)(?s:.*)@\d{5,}`)

// isComparable reports whether a talk can be compared.
func (t Scenario) isComparable() bool { return !incomparable.MatchString(t.String()) }

// clientIDReply are replies that consist of a client's id, or end with one.
var clientIDReply = regexp.MustCompile(`(^|\r\n(?:redirect|id)\r\n):(\d+)\r\n`)

// normalize takes out of frames what is random by nature; ids are known clients'.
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
			if f[0] == '*' && len(id) > 2 && len(f) < 1000 { // EXEC's; else it may be any number
				f = strings.ReplaceAll(f, "\r\n:"+id+"\r\n", "\r\n:"+clientIDPrefix+name+"\r\n")
			}
			if f[0] == '-' {
				f = strings.ReplaceAll(f, "'"+id+"'", "'"+clientIDPrefix+name+"'")
			}
		}
		for _, r := range volatileFields {
			if strings.Contains(f, r.substring) {
				f = r.pattern.ReplaceAllString(f, r.replacement)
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

// invalidationPrefix begins a push, and a message to one who speaks RESP2.
var invalidationPrefix = regexp.MustCompile(`^(>2\r\n\$10\r\ninvalidate|[*>]3\r\n\$7\r\nmessage\r\n\$20\r\n__redis__:invalidate)\r\n`)

// summarizeInvalidations is all that a client has to forget, at the end of what it hears: a
// server says BCAST's at the end of a round, which is as long as what has arrived.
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

// sortUnsubscribes sorts the channels that a connection leaves: the order in which a server
// leaves all is that of a hash table. How many are left after each stays in its
// place.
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
