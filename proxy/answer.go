package proxy

import (
	"cmp"
	"fmt"
	"time"

	"holdfast/legible"
	"holdfast/proxy/command"
)

// answer is a reply that holdfast makes up. Errors begin with the prefixes that client
// libraries recognise.
type answer uint16

// The numbers are part of the handover format.
const (
	answerNone          answer = 0
	answerUncertain     answer = 1  // sent and never answered
	answerOvertaken     answer = 2  // answered by a master when another node may already have been promoted
	answerExpired       answer = 3  // waited longer than hold.max_wait
	answerBusy          answer = 4  // the node runs a script; in the node's own words
	answerCrowded       answer = 5  // hold.max_bytes is exceeded, and this client held most
	answerTooLarge      answer = 6  // interrupted while it was sent, and too large to be kept
	answerReplica       answer = 7  // replication commands are refused
	answerNull          answer = 8  // EXEC after a WATCH was lost
	answerAborted       answer = 9  // EXEC after a WATCH was lost, when a command had been refused
	answerNoMulti       answer = 10 // EXEC after a WATCH was lost, without a MULTI
	answerNoReplicas    answer = 11 // WAIT about writes that were made elsewhere
	answerNoFsync       answer = 12 // WAITAOF about writes that were made elsewhere
	answerWrongPass     answer = 13 // a login that the node refused without a reply
	answerReplyInMulti  answer = 14 // CLIENT REPLY in a transaction
	answerUnreplicated  answer = 15 // a write while too few replicas follow
	answerStateTooLarge answer = 16 // a command that would have to be replayed, but exceeds limits.replay_bytes
	answerBehind        answer = 17 // the rest of a pipeline or transaction whose beginning has expired
)

func (a answer) text(s *session, now time.Time) []byte {
	switch a {
	case answerUncertain:
		return fmt.Appendf(nil, "-UNCERTAIN the connection to the %s was lost after this command was sent; it may or may not have been applied\r\n", s.site.m.role)
	case answerOvertaken:
		return []byte("-UNCERTAIN the master answered this command when its successor may already have been promoted; what it did may be lost\r\n")
	case answerExpired:
		return expired(s, now)
	case answerBehind:
		return []byte("-MASTERDOWN the beginning of this pipeline or transaction waited longer than hold.max_wait; the command was not executed\r\n")
	case answerCrowded:
		return fmt.Appendf(nil, "-MASTERDOWN no %s for %q, and the waiting commands exceed hold.max_bytes; this client had the most; the command was not executed\r\n", s.site.m.role, s.site.m.name)
	case answerBusy:
		return []byte(s.site.busy + "\r\n")
	case answerTooLarge:
		return fmt.Appendf(nil, "-MASTERDOWN the %s was lost while this command was being sent; it was not executed and is too large to be kept\r\n", s.site.m.role)
	case answerReplica:
		return []byte("-ERR replication commands are not passed on by holdfast; connect to the master itself\r\n")
	case answerNull:
		if s.state.RESP3() {
			return []byte("_\r\n")
		}
		return []byte("*-1\r\n")
	case answerWrongPass:
		return []byte(textWrongPass)
	case answerReplyInMulti:
		return []byte("-ERR Command 'client|reply' not allowed inside a transaction\r\n")
	case answerStateTooLarge:
		return []byte("-ERR this command changes the connection and is too large to be carried through a failover (limits.replay_bytes)\r\n")
	case answerUnreplicated:
		return s.on.unguarded(&s.confirming().replication, s.site.view, now)
	case answerAborted:
		return []byte("-EXECABORT Transaction discarded because of previous errors.\r\n")
	case answerNoMulti:
		return []byte("-ERR EXEC without MULTI\r\n")
	case answerNoReplicas:
		return []byte(":0\r\n")
	case answerNoFsync:
		return []byte("*2\r\n:0\r\n:0\r\n")
	}
	panic(fmt.Sprintf("proxy: no text for answer %d", a))
}

// expired says why there is no master, and how long the command waited.
func expired(s *session, now time.Time) []byte {
	lacks, why := string(s.site.m.role), s.site.m.tracker.Reason()
	if v := s.site.view; v.Serving() {
		lacks, why = "connection to the "+lacks, cmp.Or(s.site.trouble, v.Master+" has not accepted one in time")
	}
	waited := now.Sub(s.wait.since).Round(time.Millisecond)
	return fmt.Appendf(nil, "-MASTERDOWN no %s for %q after waiting %s: %s; the command was not executed\r\n",
		lacks, s.site.m.name, waited, legible.Line(why))
}

// reason returns the reason that the answer is counted under.
func (a answer) reason() refused {
	switch a {
	case answerUncertain, answerOvertaken:
		return refusedUncertain
	case answerExpired, answerBehind:
		return refusedExpired
	case answerCrowded:
		return refusedCrowded
	case answerBusy:
		return refusedBusy
	case answerTooLarge:
		return refusedTooLarge
	case answerUnreplicated:
		return refusedUnreplicated
	case answerWrongPass:
		return refusedAuth
	case answerNull, answerAborted, answerNoReplicas, answerNoFsync:
		return refusedMoved
	}
	return refusedPolicy
}

// answer gives an answer of holdfast's own, now or when its turn comes.
func (l *answers) answer(s *session, a answer) {
	if s.state.InMulti() && s.up != nil {
		// Redis aborts a transaction if it refuses one of its commands. The node does not know
		// about this refusal, so the next connection is told.
		s.state.Shed(command.Replica)
		s.up.become(upFinished)
	}
	if s.pend == nil {
		s.site.refuse(s, a.reason())
		l.give(s, string(a.text(s, l.now)))
		return
	}
	s.pend.push(entry{kind: command.Answer, want: uint16(a)}, nil)
}
