// Package doctor finds out why a deployment fails, or will with the next fault. Its list of
// troubles is the source for the status, the page, the log, the probes and the alerts.
//
// A trouble is a sentence that names the node, the cause and the remedy. The decisions are
// pure functions of a Snapshot: they use no clock, socket or memory. A Chart records when each
// trouble began, and what was logged.
package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Severity is how soon an operator has to look.
type Severity string

// The severities.
const (
	Critical Severity = "critical" // clients are not served now
	Warning  Severity = "warning"  // something is lost already, or will be with the next fault
	Info     Severity = "info"     // it can wait
)

// ID is the kind of a trouble. It never changes, because alerts and scripts use it, and
// docs/troubles.md has a section with this name.
type ID string

// Trouble is one thing that an operator should look at.
type Trouble struct {
	ID       ID       `json:"id"`
	Severity Severity `json:"severity"`
	Master   string   `json:"master,omitempty"`  // the master whose clients are affected; "": all
	About    string   `json:"about,omitempty"`   // the node, Sentinel, listener or instance with the problem
	Text     string   `json:"text"`              // a sentence with the problem, its cause and the remedy
	Command  string   `json:"command,omitempty"` // a shell command that solves it, or shows its cause
	// Unready: the clients of this master, or all clients, should use another holdfast
	// meanwhile.
	Unready bool      `json:"unready,omitempty"`
	Since   time.Time `json:"since,omitzero"`
}

// String returns the text.
func (t Trouble) String() string { return t.Text }

// Concerns reports whether it affects clients of this master; "" stands for any.
func (t Trouble) Concerns(master string) bool {
	return master == "" || t.Master == "" || t.Master == master
}

// Snapshot is what the lower packages know at one moment.
type Snapshot struct {
	Now         time.Time
	Sentinel    sentinel.Stats
	Proxy       proxy.Stats
	Routers     []vip.Stats
	Nodes       []Node // what nodes have recently said about themselves
	TurnedAway  uint64 // clients, recently
	LostLines   uint64 // of the log, recently
	ReloadFault string // why the last reload failed; "": it did not, or there was none

	Listeners    []config.Listener // as configured, in the order of Proxy.Listeners; nil: unknown
	Unreplicated map[string]uint64 // writes that were refused recently for want of replicas, by master

	resolvedAddrs []string // for Examine: the addresses that Listeners would be bound to
}

// Troubles returns all troubles, the worst first.
func (s Snapshot) Troubles() []Trouble {
	l := &troubleList{}
	s.checkProcess(l)
	s.checkListeners(l)
	s.checkOpenListeners(l)
	s.checkBounds(l)
	for _, t := range s.Proxy.Masters {
		s.checkMaster(l, t)
	}
	s.checkSentinels(l)
	s.checkCertificates(l)
	s.checkRouters(l)
	return sortBySeverity(l.troubles)
}

// sortBySeverity sorts troubles by severity.
func sortBySeverity(troubles []Trouble) []Trouble {
	slices.SortStableFunc(troubles, func(a, b Trouble) int { return cmp.Compare(severityRank[a.Severity], severityRank[b.Severity]) })
	return troubles
}

var severityRank = map[Severity]int{Critical: 0, Warning: 1, Info: 2}

// Kinds returns all kinds of trouble with their severity.
func Kinds() map[ID]Severity { return maps.Clone(severities) }

// troubleList collects troubles.
type troubleList struct{ troubles []Trouble }

// add adds a trouble. The result is valid until the next call.
func (l *troubleList) add(id ID, master, about, format string, args ...any) *Trouble {
	severity, known := severities[id]
	if !known {
		panic("doctor: no kind of trouble is called " + string(id))
	}
	l.troubles = append(l.troubles, Trouble{ID: id, Severity: severity, Master: master, About: about, Text: legible.Line(fmt.Sprintf(format, args...))})
	return &l.troubles[len(l.troubles)-1]
}

// shellText is a part of a command line that needs no more quoting.
type shellText string

var (
	shellSafe    = regexp.MustCompile(`^[\w.:/@+-]+$`)
	shellEscaper = strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`) // fish heeds a backslash between single quotes
)

// shellQuote returns text as one word of a command line.
func shellQuote(text string) shellText {
	if shellSafe.MatchString(text) {
		return shellText(text)
	}
	return shellText("'" + shellEscaper.Replace(text) + "'")
}

// withCommand sets the command that solves the trouble, or shows its cause. Operators paste it into a
// shell, so each string among args becomes one word.
func (t *Trouble) withCommand(format string, args ...any) *Trouble {
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = shellQuote(text)
		}
	}
	t.Command = legible.Line(fmt.Sprintf(format, args...))
	return t
}

// markUnready marks a trouble because of which clients should use another holdfast.
func (t *Trouble) markUnready() { t.Unready = true }
