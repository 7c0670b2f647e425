package compare

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast/internal/respclient"
)

// Talk is what some clients say, in this order. As text it is a line a turn:
//
//	a: SET k "a b" | GET k      a client says two commands in one go
//	a/7: MULTI | EXEC           its bytes are cut into writes, by this seed
//	b: ECHO @50000 | !"PING\r"  a word of so many bytes; bytes as they are
//	b: CLIENT KILL ID #a        a client's id
//	b leaves                    it closes its connection; the next turn opens another
//	admin: CONFIG SET ...       somebody tells the servers themselves
//	failover                    another node becomes master behind holdfast
//	failover, a: GET k          and a client says something while nobody is
//	alarm, a: GET k             the same, but the failover is called off
type Talk []Turn

// Turn is one client's, or an event. The next turn begins when everything that
// comes of this one has come.
type Turn struct {
	Who  string // a client's name, "admin", or "" for an event in which nobody speaks
	What string // "" (it says something), "leaves", "failover" or "alarm"
	Cuts uint64 // a seed; 0: one write
	Says []Command
}

// Command is the words of one. A single word that begins with rawMark stands for
// bytes as they are.
type Command []string

const (
	rawMark = "\x00raw:"
	// filler is what a long word consists of.
	filler = "x"
	admin  = "admin"
	idOf   = "#" // before a client's name
)

func raw(bytes string) Command { return Command{rawMark + bytes} }

// bytes is how the command travels.
func (c Command) bytes() string {
	if s, ok := strings.CutPrefix(c[0], rawMark); ok {
		return s
	}
	return respclient.Request(c...)
}

// naming replaces the names of clients by their ids. One who is not known has none.
func (t Turn) naming(ids map[string]string) Turn {
	if ids == nil {
		return t
	}
	says := make([]Command, len(t.Says))
	for i, c := range t.Says {
		says[i] = slices.Clone(c)
		for j, w := range c {
			if who, ok := strings.CutPrefix(w, idOf); ok {
				says[i][j] = cmp.Or(ids[who], "0")
			}
		}
	}
	t.Says = says
	return t
}

// writes are the turn's bytes, cut.
func (t Turn) writes() []string {
	var all strings.Builder
	for _, c := range t.Says {
		all.WriteString(c.bytes())
	}
	rest := all.String()
	if t.Cuts == 0 {
		return []string{rest}
	}
	r := rand.New(rand.NewPCG(t.Cuts, 0))
	most := 1 + r.IntN(1+min(len(rest), 400))
	if len(rest) > 10_000 {
		most = 1 + r.IntN(100<<10)
	}
	var pieces []string
	for len(rest) > 0 {
		n := min(len(rest), 1+r.IntN(most))
		pieces, rest = append(pieces, rest[:n]), rest[n:]
	}
	return pieces
}

func (t Talk) String() string {
	var b strings.Builder
	for _, turn := range t {
		fmt.Fprintln(&b, turn)
	}
	return b.String()
}

func (t Turn) String() string {
	switch {
	case t.What == leaves:
		return t.Who + " " + leaves
	case t.What != "" && t.Who == "":
		return t.What
	}
	who := t.Who
	if t.What != "" {
		who = t.What + meanwhile + who
	}
	if t.Cuts != 0 {
		who += "/" + strconv.FormatUint(t.Cuts, 10)
	}
	all := make([]string, len(t.Says))
	for i, c := range t.Says {
		all[i] = c.String()
	}
	return who + ": " + strings.Join(all, " | ")
}

func (c Command) String() string {
	if s, ok := strings.CutPrefix(c[0], rawMark); ok {
		return "!" + strconv.Quote(s)
	}
	words := make([]string, len(c))
	for i, w := range c {
		words[i] = quoted(w)
	}
	return strings.Join(words, " ")
}

var bare = regexp.MustCompile(`^[^\s"!@|\x00-\x20\x7f-\xff][^\s"|\x00-\x20\x7f-\xff]*$`)

func quoted(w string) string {
	switch {
	case len(w) > 40 && strings.Trim(w, filler) == "":
		return "@" + strconv.Itoa(len(w))
	case bare.MatchString(w):
		return w
	}
	return strconv.Quote(w)
}

// ParseTalk reads what String has written. Empty lines and those that begin with
// # are skipped.
func ParseTalk(text string) (Talk, error) {
	var t Talk
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		turn, err := parseTurn(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		t = append(t, turn)
	}
	return t, nil
}

func parseTurn(line string) (t Turn, err error) {
	head, said, says := strings.Cut(line, ": ")
	if !says {
		who, what, two := strings.Cut(line, " ")
		if !two {
			who, what = "", line
		}
		if what != failover && what != alarm && what != leaves {
			return t, fmt.Errorf("%q is no turn", line)
		}
		return Turn{Who: who, What: what}, nil
	}
	if what, who, during := strings.Cut(head, meanwhile); during {
		t.What, head = what, who
	}
	who, cuts, cut := strings.Cut(head, "/")
	if t.Who = who; cut {
		if t.Cuts, err = strconv.ParseUint(cuts, 10, 64); err != nil {
			return t, err
		}
	}
	var c Command
	for said = strings.TrimSpace(said); said != ""; said = strings.TrimSpace(said) {
		var word string
		if word, said, err = parseWord(said); err != nil {
			return t, err
		}
		if word == separator {
			t.Says, c = append(t.Says, c), nil
			continue
		}
		c = append(c, word)
	}
	t.Says = append(t.Says, c)
	for _, c := range t.Says {
		if len(c) == 0 {
			return t, fmt.Errorf("%q has a command without a word", line)
		}
	}
	return t, nil
}

const (
	leaves    = "leaves"
	failover  = "failover"
	alarm     = "alarm"
	meanwhile = ", "
	separator = "\x00|"
)

// parseWord takes the first word off said.
func parseWord(said string) (word, rest string, err error) {
	mark := ""
	if said[0] == '!' {
		mark, said = rawMark, said[1:]
	}
	if strings.HasPrefix(said, `"`) {
		q, err := strconv.QuotedPrefix(said)
		if err != nil {
			return "", "", fmt.Errorf("%w: %s", err, said)
		}
		word, err = strconv.Unquote(q)
		return mark + word, said[len(q):], err
	}
	word, rest, _ = strings.Cut(said, " ")
	switch {
	case word == "|":
		return separator, rest, nil
	case word != "" && word[0] == '@':
		n, err := strconv.Atoi(word[1:])
		if err != nil || n < 0 || n > 1<<30 {
			return "", "", fmt.Errorf("%s is no length", word)
		}
		return strings.Repeat(filler, n), rest, nil
	}
	return mark + word, rest, nil
}
