package compare

import (
	"math/rand/v2"
	"regexp"
	"strings"
)

// RandomScenario generates a scenario. The result depends only on the seed.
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

// generator builds one random scenario.
type generator struct {
	r        *rand.Rand
	scenario Scenario
	step     Step // the step being built
}

func (g *generator) oneIn(n int) bool          { return g.r.IntN(n) == 0 }
func (g *generator) pick(all ...string) string { return all[g.r.IntN(len(all))] }
func (g *generator) addCommand(c Command)      { g.step.Commands = append(g.step.Commands, c) }

// addRandomTemplate adds the commands of a random template, occasionally mutated.
func (g *generator) addRandomTemplate() {
	at := g.r.IntN(totalWeight)
	for _, group := range templateGroups {
		if at -= group.weight; at < 0 {
			line := g.pick(group.templates...)
			for c := range strings.SplitSeq(line, " ; ") {
				g.addCommand(g.maybeMutate(g.expandCommand(c)))
			}
			return
		}
	}
}

// expandCommand turns a template into a command. a|b|c picks one alternative, $name picks a value
// from placeholders, ~ stands for a space inside an argument, and two single quotes for an empty
// argument. A template that starts with "raw " is unescaped and sent without RESP encoding.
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

// maybeMutate randomly alters one command in twenty.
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
			return rawCommand(plain + g.pick("\r\n", "\n")) // as an inline command
		}
	}
	return c
}

// withLogins adapts a scenario to a listener with a password: most clients log in first. It drops
// admin steps that change access control, and steps that use client IDs, because the ID of an
// unauthenticated client cannot be queried.
func (s Scenario) withLogins() (all Scenario) {
	connected := map[string]bool{}
	for i, step := range s {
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
