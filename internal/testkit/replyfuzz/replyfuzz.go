// Package replyfuzz damages valid replies, for the fuzz targets of the code that reads them. The
// replies stay well-formed RESP, because package node rejects all others before a reader sees them.
package replyfuzz

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/respclient"
)

// Fuzz runs test with this many seeds, and with more under go test -fuzz. Seed 0 damages nothing.
func Fuzz(f *testing.F, seeds uint64, test func(*testing.T, *Mutator)) {
	for seed := range seeds {
		f.Add(seed, "x")
	}
	f.Fuzz(func(t *testing.T, seed uint64, word string) {
		test(t, &Mutator{Intact: seed == 0, rand: rand.New(rand.NewPCG(seed, 0)), oneIn: 2 << (seed % 6), word: word})
	})
}

// Mutator damages some of the replies that it is given. It is not safe for concurrent use.
type Mutator struct {
	Intact bool // it damages none

	rand  *rand.Rand
	oneIn int
	word  string // from the fuzzer
}

var (
	numbers = []string{"0", "1", "-1", "65536", "9223372036854775807", "-9223372036854775808"}
	words   = append([]string{"", " ", "\r\n", "\xff", "(", "master", "slave", "s_down", "18446744073709551615"}, numbers...)
	values  = []string{"$-1\r\n", "*-1\r\n", "*0\r\n", "+\r\n", "-\r\n", ":1\r\n", "*1\r\n*0\r\n", "-NOPERM no\r\n", "-ERR unknown command\r\n", "_\r\n", "%1\r\n+a\r\n#t\r\n"}
	token   = regexp.MustCompile(`[\w.-]+|\W`)
)

// Sometimes returns reply, which it may damage. The seed decides how often.
func (m *Mutator) Sometimes(reply string) string {
	if m.rand.IntN(m.oneIn) > 0 {
		return reply
	}
	return m.Damage(reply)
}

// Damage changes the type, the length or the text of one value in reply.
func (m *Mutator) Damage(reply string) string {
	if m.Intact {
		return reply
	}
	r := respclient.Decode(reply)
	switch {
	case m.rand.IntN(8) == 0:
	case r.Kind == ':':
		return ":" + m.pick(numbers) + "\r\n"
	case r.Kind == '$' && r.Text != "":
		word := func(string) string { return m.pick(append([]string{m.word}, words...)) }
		return respclient.Bulk(strings.Join(m.edit(token.FindAllString(r.Text, -1), word, m.word), ""))
	case r.Kind == '*' && len(r.Elems) > 0:
		rest := []byte(reply[strings.IndexByte(reply, '\n')+1:])
		elements := make([]string, len(r.Elems))
		for i := range elements {
			elements[i], _, _ = new(respclient.Framer).Cut(&rest)
		}
		return respclient.Array(m.edit(elements, m.Damage, m.pick(values))...)
	}
	return m.pick(values)
}

// edit shortens or extends a list, or changes one of its parts.
func (m *Mutator) edit(parts []string, change func(string) string, extra string) []string {
	i := m.rand.IntN(len(parts))
	switch m.rand.IntN(10) {
	case 0:
		return parts[:i]
	case 1:
		return slices.Delete(parts, i, i+1)
	case 2:
		return slices.Concat(parts, parts[i:])
	case 3:
		return append(parts, extra)
	}
	parts[i] = change(parts[i])
	return parts
}

func (m *Mutator) pick(list []string) string { return list[m.rand.IntN(len(list))] }
