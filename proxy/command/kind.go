package command

import "holdfast/resp"

// Kind is what a command means for its connection. Commands that only deal with data are Plain.
type Kind uint8

// The numbers are part of the handover format.
const (
	Plain       Kind = 0
	Auth        Kind = 1
	Hello       Kind = 2
	Select      Kind = 3
	Client      Kind = 4
	Multi       Kind = 5
	Exec        Kind = 6
	Discard     Kind = 7
	Watch       Kind = 8
	Unwatch     Kind = 9
	Subscribe   Kind = 10 // and its families
	Unsubscribe Kind = 11 // likewise
	Monitor     Kind = 12
	Reset       Kind = 13
	Quit        Kind = 14
	Readonly    Kind = 15
	Readwrite   Kind = 16
	Web         Kind = 17 // POST, Host: - sent by a browser, not by a Redis client
	Replica     Kind = 18 // SYNC, PSYNC, REPLCONF
	Wait        Kind = 19 // WAIT, WAITAOF
	Script      Kind = 20 // EVAL, SCRIPT: may give the node a script

	// Kinds of commands that the proxy adds.

	NullExec Kind = 21 // a DISCARD in place of an EXEC whose WATCH was lost
	Prove    Kind = 22 // a HELLO that asks for the role after the client has logged in
	Replies  Kind = 23 // a CLIENT REPLY that changes nothing at the node
	Own      Kind = 24 // any other command of the proxy; the client does not get the reply
	Poison   Kind = 25 // a command that makes EXEC abort, in place of a queued one that the proxy answers
	Answer   Kind = 26 // never sent: an answer of the proxy that waits for its turn
)

// KindOf returns the kind of the command with this name, in any case.
func KindOf(name []byte) Kind {
	var buf [maxNameLen]byte
	return builtinRoutes[string(appendLower(buf[:0], name))].Kind
}

// Stateful reports whether the command changes the state of its connection. Its bytes must then
// be kept until the reply.
func (k Kind) Stateful() bool {
	switch k {
	case Plain, Script, Wait, Replica, Answer, Quit:
		return false
	}
	return true
}

// Governs reports whether later commands mean something else, or the client receives something else,
// if this one is not executed. MULTI and what ends it are left out: they only govern what is between them.
func (k Kind) Governs() bool {
	switch k {
	case Auth, Hello, Select, Reset, Watch, Unwatch, Client, Replies, Subscribe, Unsubscribe, Monitor, Readonly, Readwrite:
		return true
	}
	return false
}

// Subscription reports whether the command begins or ends subscriptions.
func (k Kind) Subscription() bool { return k == Subscribe || k == Unsubscribe }

// Resendable reports whether cmd, which is of this kind and was sent and not answered, may be
// sent again even if the server's table says nothing about it: it only changes its connection,
// and that is gone.
func (k Kind) Resendable(cmd []byte) bool {
	switch k {
	case Client: // except those that affect other clients
		var argBuf [4][]byte
		args := resp.Args(argBuf[:0], cmd)
		return len(args) > 1 && !Is(args[1], "kill") && !Is(args[1], "unblock") && !Is(args[1], "pause") && !Is(args[1], "unpause")
	case Auth, Hello, Select, Watch, Unwatch, Subscribe, Unsubscribe, Monitor, Reset, Readonly, Readwrite, Discard, NullExec, Replies:
		return true
	}
	return false
}
