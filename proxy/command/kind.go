package command

import "holdfast/resp"

// Kind classifies a command by its effect on the connection. Commands that only access data are
// Plain.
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
	Subscribe   Kind = 10 // also PSUBSCRIBE and SSUBSCRIBE
	Unsubscribe Kind = 11 // also PUNSUBSCRIBE and SUNSUBSCRIBE
	Monitor     Kind = 12
	Reset       Kind = 13
	Quit        Kind = 14
	Readonly    Kind = 15
	Readwrite   Kind = 16
	HTTP        Kind = 17 // POST or Host:, sent by an HTTP client
	Replication Kind = 18 // SYNC, PSYNC, REPLCONF
	Wait        Kind = 19 // WAIT, WAITAOF
	Script      Kind = 20 // EVAL, SCRIPT: may load a script on the node

	// Kinds of commands that the proxy generates.

	NullExec    Kind = 21 // a DISCARD that replaces an EXEC whose WATCH was lost
	VerifyRole  Kind = 22 // a HELLO that queries the node's role after the client has logged in
	ClientReply Kind = 23 // a CLIENT REPLY that has no effect on the node
	Internal    Kind = 24 // any other command from the proxy; its reply is not sent to the client
	AbortMarker Kind = 25 // makes EXEC abort; replaces a queued command that the proxy answered
	LocalReply  Kind = 26 // never sent: a reply from the proxy, queued behind earlier replies
)

// KindOf returns the kind of the named command, ignoring case.
func KindOf(name []byte) Kind {
	var buf [maxNameLen]byte
	return builtinRoutes[string(appendLower(buf[:0], name))].Kind
}

// Stateful reports whether the command changes the state of its connection. Such a command must be
// retained until its reply arrives.
func (k Kind) Stateful() bool {
	switch k {
	case Plain, Script, Wait, Replication, LocalReply, Quit:
		return false
	}
	return true
}

// AffectsLaterCommands reports whether skipping this command would change the meaning of later
// commands or what the client receives. MULTI, EXEC and DISCARD are excluded, because they only
// affect the commands of their transaction.
func (k Kind) AffectsLaterCommands() bool {
	switch k {
	case Auth, Hello, Select, Reset, Watch, Unwatch, Client, ClientReply, Subscribe, Unsubscribe, Monitor, Readonly, Readwrite:
		return true
	}
	return false
}

// Subscription reports whether the command subscribes or unsubscribes.
func (k Kind) Subscription() bool { return k == Subscribe || k == Unsubscribe }

// Resendable reports whether cmd, an unanswered command of this kind, is safe to resend regardless
// of the server's command table. That is the case if it only changes its own connection, which has
// been lost.
func (k Kind) Resendable(cmd []byte) bool {
	switch k {
	case Client: // except subcommands that affect other clients
		var argBuf [4][]byte
		args := resp.Args(argBuf[:0], cmd)
		return len(args) > 1 && !Is(args[1], "kill") && !Is(args[1], "unblock") && !Is(args[1], "pause") && !Is(args[1], "unpause")
	case Auth, Hello, Select, Watch, Unwatch, Subscribe, Unsubscribe, Monitor, Reset, Readonly, Readwrite, Discard, NullExec, ClientReply:
		return true
	}
	return false
}
