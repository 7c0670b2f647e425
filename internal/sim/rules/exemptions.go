package rules

// Exemptions is all that a check may excuse. A fault of holdfast belongs in KnownFaults.
var Exemptions = []Exemption{
	// Loss, reads and routing.

	// Messages.

	// Errors, waits and closes.
	{"ran-out-of-order", 100, "uncertain-writes", "Redis runs the rest of a pipeline after refusing a command; that cannot be undone or repeated"},
	{"unanswered-at-deadline", 100, "uncertain-writes", "replies come in order, so a command can expire only after an answer to those before it"},
	{"command-may-harm-node", 100, "uncertain-writes", "a read that breaks or blocks nodes looks like one that only met several faults"},
	{"script-error", 100, "uncertain-writes", "a script can write and then return the text of a refusal"},
	{"too-large-to-resend", 100, "memory", "limited memory cannot keep every command that was sent"},
	{"silent-node", 100, "waiting", "a node that does not answer may still run the command, so it cannot be reported as not executed"},
	{"connection-needs-time", 100, "waiting", "only a timeout tells a slow master from an absent one, and max_wait may be 0"},
	{"left-while-held", 100, "waiting", "TCP does not tell a half-close from a client that has given up, and may retry elsewhere"},
	{"half-reply", 100, "closed-connections", "the bytes that a client has received cannot be taken back"},
	{"state-unknown", 100, "closed-connections", "libraries ignore an error for SELECT or MULTI, and would continue in the wrong state"},
}
