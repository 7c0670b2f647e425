package main

import "holdfast/internal/testkit/suite"

// listedSkip allows tests to skip for one reason.
type listedSkip struct {
	variants string // their names, separated by spaces
	tests    string // the beginning of "package TestName/subtest"
	reason   string // the beginning of the argument of t.Skip
}

// listedSkips has every skip that CI accepts. Each of these tests runs in another variant. A missing
// right or program, a busy machine and a missed set-up do not belong here.
var listedSkips = []listedSkip{
	{"basic", "", suite.ReasonFullOnly},
	{"race", "", suite.ReasonNoRace},
	{"basic race", "internal/sim/seeds TestSeeds", "runs only as a worker"},

	{"basic race dedicated tls", "proxy TestWaitAOFCoversClientsWrites", "the server does not support WAITAOF"},
	{"dedicated", "proxy ", "applies only to shared mode"},

	{"tls", "proxy ", "TLS connections stay in the old process"},
	{"tls", "proxy ", "the test's client does not speak TLS through a tunnel"},
	{"tls", "proxy TestUnansweredLargeCommandPreventsMigration", "TLS clients cannot migrate"},
	{"tls", "proxy TestAbortedMigrationIsTransparent", "TLS clients cannot migrate"},
	{"tls", "proxy TestTLSDialErrorsAreDescriptiveAndStable", "needs a node without TLS"},
	{"tls", "proxy TestXReadFromLatestIDMissesNothing", "a client with its own TLS upstream stays with the old process"},
	{"tls", "proxy TestHeldCommandsOfClosedClientAreDropped", "a tunnel does not terminate TLS"},
	{"tls", "proxy TestAccessRules", "a tunnel has no TLS of its own"},
	{"tls", "proxy TestMonotonicClientsDetectFalseReplicaOffset", "the relay cannot rewrite TLS traffic"},
	{"tls", "proxy TestScriptDebugger", "Redis closes a TLS client that starts the debugger"},
	{"tls", "proxy TestHugePipelineDoesNotDeadlock", "Redis 7 closes a TLS connection that stays unread for long"},
}
