package rules

// KnownFaults lists the violations that a run reports without failing.
var KnownFaults = []KnownFault{
	// Loss, reads and routing.

	// Messages.

	// Errors, waits and closes.
	{"wait-starts-again", 100, "TestCommandHasOneDeadline", "max_wait starts again when a client gets a master and loses it"},
	{"tunnel-ignores-max-wait", 100, "TestTunnelWaitsAtMostMaxWait", "a tunnel that has a connection holds its input beyond max_wait"},
	{"reload-forgets-promotion", 100, "TestReloadKeepsWaitForReplicasOfNewMaster", "after a reload, a new master's -NOREPLICAS reaches the client at once"},
	{"reload-makes-pop-uncertain", 100, "TestReloadKeepsRefusedPopUnexecuted", "after a reload, a blocking command that no node has started gets -UNCERTAIN"},
	{"missing-run-id-drops-connections", 100, "TestRefusedLoginKeepsConnections", "when a probe gets no run id, holdfast closes its working connections to the master"},
	{"refused-command-closes-subscriber", 100, "TestExpiredCommandKeepsSubscription", "a subscriber loses its working connection to the master when its command expires or is refused"},
	{"hold-limit-drops-replies", 100, "TestHoldLimitAwaitsWritesInFlight", "over hold.max_bytes, writes in flight get -UNCERTAIN although their master answers"},
	{"failover-closes-as-server", 100, "TestUnseenRestartKeepsClient", "a restart or a Sentinel's CLIENT KILL that no probe explains closes the client"},
	{"restarted-master-lacks-scripts", 100, "TestUnseenRestartKeepsScripts", "a restarted master gets EVALSHA before its run id is checked"},
}
