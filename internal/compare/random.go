package compare

import (
	"math/rand/v2"
	"regexp"
	"strings"
)

// RandomScenario makes up a talk; the same seed gives the same.
func RandomScenario(seed uint64) Scenario {
	g := &generator{r: rand.New(rand.NewPCG(seed, 1))}
	clients := []string{"a", "b", "c"}[:1+g.r.IntN(3)]
	for range 1 + g.r.IntN(12) {
		name := g.pick(clients...)
		switch {
		case g.oneIn(25):
			g.scenario = append(g.scenario, Step{Client: name, Event: eventLeave})
			continue
		case g.oneIn(60):
			g.scenario = append(g.scenario, Step{Event: g.pick(eventFailover, eventAbortedFailover)})
			continue
		case g.oneIn(30):
			g.scenario = append(g.scenario, Step{Client: admin, Commands: []Command{g.expandCommand(g.pick(adminCommands...))}})
			continue
		}
		g.step = Step{Client: name}
		if g.oneIn(40) {
			g.step.Event = g.pick(eventFailover, eventAbortedFailover)
		}
		if g.oneIn(3) {
			g.step.SplitSeed = 1 + g.r.Uint64N(1000)
		}
		for range 1 + g.r.IntN(6) {
			g.addRandomTemplate()
		}
		if g.oneIn(40) {
			g.addCommand(g.expandCommand(g.pick(closingCommands...)))
		}
		g.scenario = append(g.scenario, g.step)
	}
	return g.scenario
}

// generator makes up one talk.
type generator struct {
	r        *rand.Rand
	scenario Scenario
	step     Step // that is being made
}

func (g *generator) oneIn(n int) bool          { return g.r.IntN(n) == 0 }
func (g *generator) pick(all ...string) string { return all[g.r.IntN(len(all))] }
func (g *generator) addCommand(c Command)      { g.step.Commands = append(g.step.Commands, c) }

// addRandomTemplate adds a line of the phrase book, as it stands there or with a mistake.
func (g *generator) addRandomTemplate() {
	at := g.r.IntN(totalWeight)
	for _, p := range templateGroups {
		if at -= p.weight; at < 0 {
			line := g.pick(p.templates...)
			for c := range strings.SplitSeq(line, " ; ") {
				g.addCommand(g.maybeMutate(g.expandCommand(c)))
			}
			return
		}
	}
}

// expandCommand makes words of a phrase: a|b|c is one of them, $name one of its kind, and
// a word in ” is empty.
func (g *generator) expandCommand(template string) Command {
	if s, ok := strings.CutPrefix(template, "raw "); ok {
		return rawCommand(unescaper.Replace(s))
	}
	var c Command
	for w := range strings.FieldsSeq(template) {
		c = append(c, g.expandWord(w))
	}
	return c
}

var unescaper = strings.NewReplacer(`\r`, "\r", `\n`, "\n", `\0`, "\x00")

func (g *generator) expandWord(w string) string {
	w = g.pick(strings.Split(w, "|")...)
	if all, ok := placeholders[w]; ok {
		return g.expandWord(g.pick(all...))
	}
	switch w {
	case "''":
		return ""
	case "$big":
		return strings.Repeat(filler, g.r.IntN(300<<10))
	case "$long":
		return strings.Repeat(filler, 41+g.r.IntN(4000))
	}
	return unescaper.Replace(strings.ReplaceAll(w, "~", " "))
}

// maybeMutate makes a mistake in one command of twenty.
func (g *generator) maybeMutate(c Command) Command {
	if !g.oneIn(20) || strings.HasPrefix(c[0], rawPrefix) {
		return c
	}
	switch g.r.IntN(6) {
	case 0:
		return c[:max(1, len(c)-1)]
	case 1:
		return append(c, g.expandWord("$value"))
	case 2:
		c[g.r.IntN(len(c))] = g.expandWord("$value")
	case 3:
		c[0] = strings.ToLower(c[0])
	case 4:
		if len(c) > 1 {
			c[1] = g.expandWord("nonsense|''|$int")
		}
	case 5:
		if plain := strings.Join(c, " "); len(plain) < 1000 && !strings.ContainsAny(plain, `"'`) && unquotedWord.MatchString(strings.ReplaceAll(plain, " ", "")) {
			return rawCommand(plain + g.pick("\r\n", "\n")) // as one who types it
		}
	}
	return c
}

// withLogins is the talk of clients of whom most log in first, to servers of which nobody
// changes whom they let in. What has a client's id in it is left out: nobody knows that of
// a stranger.
func (t Scenario) withLogins() (all Scenario) {
	connected := map[string]bool{}
	for i, step := range t {
		switch {
		case step.Client == admin && accessControlCommand.MatchString(step.String()), usesClientIDs.MatchString(step.String()):
			continue
		case step.Event == eventLeave:
			delete(connected, step.Client)
		case step.Client != "" && step.Client != admin && !connected[step.Client]:
			connected[step.Client] = true
			if login := logins[i%len(logins)]; login != nil {
				step.Commands = append([]Command{login}, step.Commands...)
			}
		}
		all = append(all, step)
	}
	return all
}

var accessControlCommand = regexp.MustCompile("ACL|requirepass|USER")

var logins = []Command{{"AUTH", "pw"}, {"AUTH", "default", "pw"}, {"HELLO", "3", "AUTH", "default", "pw"}, {"HELLO", "2", "AUTH", "default", "pw", "SETNAME", "me"}, nil}
