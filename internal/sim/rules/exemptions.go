package rules

// Exemptions is all that a check may excuse.
var Exemptions = []Exemption{
	// Loss, reads and routing.
	{"replica-behind", 24, "lost-writes", "Redis replies before it replicates, and Sentinel does not wait for the replica that it promotes"},
	{"restart-without-data", 18, "lost-writes", "a node can restart without its data, and its replicas then copy it"},
	{"unseen-failover", 6, "lost-writes", "only the leading Sentinel announces a failover in time, and it may be unreachable or late"},
	{"fence-timeout", 1, "lost-writes", "failover.fence_timeout asks to serve the old master although a promotion may still come"},
	{"revoked-promotion", 2, "lost-writes", "a promotion that most Sentinels do not know may or may not last; release: promoted asks not to wait for them"},
	{"absent-replica-promoted", 1, "lost-writes", "Sentinel chooses by what it can reach and has last seen, not by who has a write"},
	{"acknowledge-without-replicas", 9, "lost-writes", "acknowledge_without: continue asks for unconfirmed replies"},
	{"only-copy-reply", 6, "lost-writes", "an error in place of an unconfirmed reply would destroy the data that the command has removed"},
	{"switchover-interrupted", 2, "lost-writes", "a node that fails or cannot be reached cannot be reconfigured in time; this excuses no loss"},
	{"backlog-overflow", 1, "lost-writes", "Redis decides when a replica reconnects, and keeps only repl-backlog-size for it; this excuses no loss"},
	{"repeated-pop", 2, "uncertain-writes", "failover.reissue_blocking asks to wait again, and a lost reply looks like none"},
	{"role-changed-unannounced", 3, "routing", "Redis tells its clients nothing of a REPLICAOF"},
	{"node-refuses-info", 1, "partitions", "only INFO shows a restart or lost replicas, and a node may refuse it on every connection and to every login"},
	{"same-as-direct", 1, "routing", "Redis does the same on a direct connection, such as a pop for a client whose close has not arrived"},
	{"master-lacks-data", 34, "reads", "a read cannot return what its master has lost or never received"},

	// Messages.
	{"message-on-replaced-master", 1, "messages", "the message ran on a master that had been replaced, which passes it to no other node"},
	{"message-lost-with-connection", 2, "messages", "the subscriber's connection to the old master ended before the message arrived, and Redis stores none"},
	{"message-through-other-holdfast", 4, "messages", "in a failover, a client of another holdfast published on the new master first, and Redis stores no message"},
	{"replica-gap-without-login", 1, "messages", "the replica refuses holdfast's login, and only its INFO shows a full sync"},

	// Errors, waits and closes.
	{"ran-out-of-order", 3, "uncertain-writes", "Redis runs the rest of a pipeline after refusing a command; that cannot be undone or repeated"},
	{"unanswered-at-deadline", 2, "uncertain-writes", "replies come in order, so a command can expire only after an answer to those before it"},
	{"command-may-harm-node", 1, "uncertain-writes", "a read that breaks or blocks nodes looks like one that only met several faults"},
	{"script-error", 2, "uncertain-writes", "a script can write and then return the text of a refusal"},
	{"too-large-to-resend", 6, "memory", "limited memory cannot keep every command that was sent"},
	{"silent-node", 12, "waiting", "a node that does not answer may still run the command, so it cannot be reported as not executed"},
	{"connection-needs-time", 8, "waiting", "only a timeout tells a slow master from an absent one, and max_wait may be 0"},
	{"left-while-held", 43, "waiting", "TCP does not tell a half-close from a client that has given up, and may retry elsewhere"},
	{"full-master", 4, "connections", "at maxclients, either one waiting client or all that share a connection go without one"},
	{"half-reply", 5, "closed-connections", "the bytes that a client has received cannot be taken back"},
	{"state-unknown", 47, "closed-connections", "libraries ignore an error for SELECT or MULTI, and would continue in the wrong state"},
}
