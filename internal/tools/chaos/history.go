package chaos

import (
	"strings"
	"time"
)

// outcome is the result of a write as the client saw it.
type outcome uint8

const (
	unknown  outcome = iota // no reply, or UNCERTAIN
	acked                   // the reply says that the write was applied
	rejected                // the reply says that the write was not applied
)

// Error codes that have their own column. UNCERTAIN means that the write may have been applied.
// MASTERDOWN means that the command was held for the maximum time.
const (
	codeUncertain  = "UNCERTAIN"
	codeMasterDown = "MASTERDOWN"
)

// write is one write and its outcome. It is sent once, and its ID is never reused.
type write struct {
	id      string
	sentAt  time.Duration // relative to the start of the run
	doneAt  time.Duration // when the reply arrived or the client gave up
	outcome outcome
}

// series is one client's writes to one destination, in the order sent. Each applied write stores
// its ID there.
type series struct {
	key      string
	db       string // "" means database 0
	keyPerID bool   // each ID is a string key instead of a list element
	isQueue  bool   // the list is popped by other clients
	writes   []write
}

// storedWrite identifies a write by the key of its series and its ID.
type storedWrite struct{ key, id string }

// popRecord is one element that a client popped from a queue.
type popRecord struct {
	key, id        string
	sentAt, doneAt time.Duration
}

// suspectRead is a read that did not see an acknowledged write. It counts as stale unless that
// write turns out to be lost.
type suspectRead struct{ key, id string }

// message is one PUBLISH.
type message struct {
	seq            int
	sentAt, doneAt time.Duration
	outcome        outcome
}

// delivery is one message that a subscriber received.
type delivery struct {
	seq int
	at  time.Duration
}

// invariantCheck returns the violations that it finds in the final data.
type invariantCheck func(*finalData) (violations []string, err error)

// history is everything that one client observed. The client's goroutine owns it until it exits;
// evaluate reads it afterwards.
type history struct {
	replies      int            // correct replies
	errors       map[string]int // error replies, by kind (see recordError)
	disconnects  []time.Duration
	refused      int            // connections that could not be opened
	timeouts     int            // commands without a reply within the reply timeout
	wrongReplies []string       // replies that cannot belong to their command
	stateLost    map[string]int // lost session state, by kind
	staleCache   int            // outdated cached values that were never invalidated
	maxLatency   time.Duration  // excludes blocking commands

	series       []*series
	pops         []popRecord
	suspectReads []suspectRead
	topic        string // Pub/Sub channel that the client publishes or subscribes to
	published    []message
	received     []delivery
	invariants   []invariantCheck // additional checks of the final data
}

// maxErrorKinds limits the distinct kinds of errors that one client records.
const maxErrorKinds = 20

// recordError counts an error reply by its code, or by its full text if the code is the generic
// ERR.
func (h *history) recordError(text string) {
	kind, _, _ := strings.Cut(text, " ")
	if kind == "ERR" {
		kind = text
	}
	if len(h.errors) >= maxErrorKinds && h.errors[kind] == 0 {
		kind = "other"
	}
	h.errors[kind]++
}

// record adds a write's outcome to s.
func (s *series) record(id string, sent, done time.Duration, o outcome) {
	s.writes = append(s.writes, write{id: id, sentAt: sent, doneAt: done, outcome: o})
}
