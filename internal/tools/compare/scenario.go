package compare

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast/internal/testkit/respclient"
)

// Scenario is a sequence of steps. Its text form has one step per line:
//
//	a: SET k "a b" | GET k      client a pipelines two commands
//	a/7: MULTI | EXEC           the bytes are split into several writes, using seed 7
//	b: ECHO @50000 | !"PING\r"  an argument of 50000 bytes; raw bytes
//	b: CLIENT KILL ID #a        #a is the ID of client a
//	b leaves                    b disconnects; its next step reconnects
//	admin: CONFIG SET ...       the command runs directly on the servers
//	failover                    the replica behind holdfast becomes master
//	failover, a: GET k          a sends a command during the failover
//	alarm, a: GET k             the same, but the failover is aborted
type Scenario []Step

// Step is one client's commands, an event, or both. The next step starts when this one has
// completed.
type Step struct {
	Client    string // a client name, "admin", or "" for an event without commands
	Event     string // "" (only commands), "leaves", "failover" or "alarm"
	SplitSeed uint64 // seed for splitting the bytes into writes; 0 means one write
	Commands  []Command
}

// Command is a command name and its arguments. A single element that starts with rawPrefix is sent
// verbatim, without the prefix.
type Command []string

const (
	rawPrefix = "\x00raw:"
	// filler is repeated to build long arguments.
	filler         = "x"
	admin          = "admin"
	clientIDPrefix = "#" // followed by a client name
)

func rawCommand(bytes string) Command { return Command{rawPrefix + bytes} }

// encode returns the command's bytes on the wire.
func (c Command) encode() string {
	if s, ok := strings.CutPrefix(c[0], rawPrefix); ok {
		return s
	}
	return respclient.Request(c...)
}

// withClientIDs replaces references such as #a with client IDs. An unknown client gets ID 0.
func (step Step) withClientIDs(ids map[string]string) Step {
	if ids == nil {
		return step
	}
	commands := make([]Command, len(step.Commands))
	for i, c := range step.Commands {
		commands[i] = slices.Clone(c)
		for j, w := range c {
			if name, ok := strings.CutPrefix(w, clientIDPrefix); ok {
				commands[i][j] = cmp.Or(ids[name], "0")
			}
		}
	}
	step.Commands = commands
	return step
}

// writes returns the step's bytes, split according to SplitSeed.
func (step Step) writes() []string {
	var all strings.Builder
	for _, c := range step.Commands {
		all.WriteString(c.encode())
	}
	rest := all.String()
	if step.SplitSeed == 0 {
		return []string{rest}
	}
	r := rand.New(rand.NewPCG(step.SplitSeed, 0))
	maxChunk := 1 + r.IntN(1+min(len(rest), 400))
	if len(rest) > 10_000 {
		maxChunk = 1 + r.IntN(100<<10)
	}
	var pieces []string
	for len(rest) > 0 {
		n := min(len(rest), 1+r.IntN(maxChunk))
		pieces, rest = append(pieces, rest[:n]), rest[n:]
	}
	return pieces
}

func (s Scenario) String() string {
	var b strings.Builder
	for _, step := range s {
		fmt.Fprintln(&b, step)
	}
	return b.String()
}

func (step Step) String() string {
	switch {
	case step.Event == eventLeave:
		return step.Client + " " + eventLeave
	case step.Event != "" && step.Client == "":
		return step.Event
	}
	name := step.Client
	if step.Event != "" {
		name = step.Event + eventSeparator + name
	}
	if step.SplitSeed != 0 {
		name += "/" + strconv.FormatUint(step.SplitSeed, 10)
	}
	all := make([]string, len(step.Commands))
	for i, c := range step.Commands {
		all[i] = c.String()
	}
	return name + ": " + strings.Join(all, " | ")
}

func (c Command) String() string {
	if s, ok := strings.CutPrefix(c[0], rawPrefix); ok {
		return "!" + strconv.Quote(s)
	}
	words := make([]string, len(c))
	for i, w := range c {
		words[i] = quoteWord(w)
	}
	return strings.Join(words, " ")
}

var unquotedWord = regexp.MustCompile(`^[^\s"!@|\x00-\x20\x7f-\xff][^\s"|\x00-\x20\x7f-\xff]*$`)

func quoteWord(w string) string {
	switch {
	case len(w) > 40 && strings.Trim(w, filler) == "":
		return "@" + strconv.Itoa(len(w))
	case unquotedWord.MatchString(w):
		return w
	}
	return strconv.Quote(w)
}

// ParseScenario parses the text form of a scenario. It skips empty lines and lines that start with
// #.
func ParseScenario(text string) (Scenario, error) {
	var s Scenario
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		step, err := parseStep(line)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		s = append(s, step)
	}
	return s, nil
}

func parseStep(line string) (step Step, err error) {
	head, text, hasCommands := strings.Cut(line, ": ")
	if !hasCommands {
		name, event, hasClient := strings.Cut(line, " ")
		if !hasClient {
			name, event = "", line
		}
		if event != eventFailover && event != eventAbortedFailover && event != eventLeave {
			return step, fmt.Errorf("invalid step %q", line)
		}
		return Step{Client: name, Event: event}, nil
	}
	if event, name, hasEvent := strings.Cut(head, eventSeparator); hasEvent {
		step.Event, head = event, name
	}
	name, seed, hasSeed := strings.Cut(head, "/")
	if step.Client = name; hasSeed {
		if step.SplitSeed, err = strconv.ParseUint(seed, 10, 64); err != nil {
			return step, err
		}
	}
	var c Command
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		var word string
		if word, text, err = parseWord(text); err != nil {
			return step, err
		}
		if word == commandSeparator {
			step.Commands, c = append(step.Commands, c), nil
			continue
		}
		c = append(c, word)
	}
	step.Commands = append(step.Commands, c)
	for _, c := range step.Commands {
		if len(c) == 0 {
			return step, fmt.Errorf("empty command in %q", line)
		}
	}
	return step, nil
}

const (
	eventLeave           = "leaves"
	eventFailover        = "failover"
	eventAbortedFailover = "alarm"
	eventSeparator       = ", "
	commandSeparator     = "\x00|"
)

// parseWord splits the first word off text.
func parseWord(text string) (word, rest string, err error) {
	prefix := ""
	if text[0] == '!' {
		prefix, text = rawPrefix, text[1:]
	}
	if strings.HasPrefix(text, `"`) {
		q, err := strconv.QuotedPrefix(text)
		if err != nil {
			return "", "", fmt.Errorf("%w: %s", err, text)
		}
		word, err = strconv.Unquote(q)
		return prefix + word, text[len(q):], err
	}
	word, rest, _ = strings.Cut(text, " ")
	switch {
	case word == "|":
		return commandSeparator, rest, nil
	case word != "" && word[0] == '@':
		n, err := strconv.Atoi(word[1:])
		if err != nil || n < 0 || n > 1<<30 {
			return "", "", fmt.Errorf("invalid length %s", word)
		}
		return strings.Repeat(filler, n), rest, nil
	}
	return prefix + word, rest, nil
}
