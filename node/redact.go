package node

import (
	"slices"
	"strings"
)

// An error reply may echo the command's arguments, truncated or with characters replaced, so a
// password cannot be reliably removed from it. The server's error reply to a login is therefore
// always discarded and only selects one of the texts below.

// loginErrors are known errors, or prefixes of errors, that Redis and Valkey return for AUTH and
// HELLO. The first match wins, so each text comes before its own prefixes.
var loginErrors = []string{
	"WRONGPASS invalid username-password pair or user is disabled.",
	"WRONGPASS invalid username-password pair",
	"NOAUTH Authentication required.",
	"ERR invalid password",
	"ERR Client sent AUTH, but no password is set",
	"ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
	"ERR max number of clients reached",
	"ERR max number of clients",
	"ERR wrong number of arguments",
	"ERR Syntax error in HELLO option",
	"ERR syntax error",
	"ERR Protocol error: unauthenticated bulk length",
	"ERR Protocol error",
	"NOPROTO unsupported protocol version",
	"DENIED Redis is running in protected mode",
	"DENIED Valkey is running in protected mode",
	"DENIED Running in protected mode",
	"LOADING Redis is loading the dataset in memory",
	"LOADING Valkey is loading the dataset in memory",
	"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
	"BUSY Valkey is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
}

// errorCodes are the codes that are preserved when any other error is redacted.
var errorCodes = []string{"WRONGPASS", "NOAUTH", "NOPERM", "NOPROTO", "DENIED", "LOADING", "BUSY", "MASTERDOWN", "TRYAGAIN", "OOM"}

// Redacted returns a safe version of the reply to the named command, which contained a password. An
// error reply keeps its meaning, but none of the server's text.
func (r Reply) Redacted(name string) Reply {
	err := r.Err()
	if err == nil {
		return r
	}
	return Reply("-" + redact(err.Error(), name) + "\r\n")
}

func redact(text, name string) string {
	if strings.HasPrefix(text, "ERR unknown command") {
		return "ERR unknown command '" + name + "'"
	}
	for _, known := range loginErrors {
		if strings.HasPrefix(text, known) {
			return known
		}
	}
	code, _, _ := strings.Cut(text, " ")
	if !slices.Contains(errorCodes, code) {
		code = "ERR"
	}
	return code + " in reply to " + name + " (the text is not shown, because it may contain the password)"
}

// hasPassword reports whether the command is AUTH, or HELLO with AUTH.
func hasPassword(args []string) bool {
	return len(args) > 1 && args[0] == "AUTH" || len(args) > 2 && args[0] == "HELLO" && slices.Contains(args[2:], "AUTH")
}
