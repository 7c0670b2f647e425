// Package sentinel determines which node is master, by polling the Sentinels and verifying the
// role of the node that they report.
//
// A master is "served" while its View is Serving, so that commands are forwarded to it. A
// "configuration" is a master address with its epoch, as a Sentinel reports it. A "probe" queries
// a node's role on a new connection, and the "data path" is the code that forwards commands.
//
// The package maintains these invariants:
//
//   - A View is Serving only if the accepted configuration names its master, and that node
//     reported role:master just before the View began. The node is then probed about every second.
//     (If it requires a login and holdfast has no valid one, Proven is false, and each connection
//     verifies the role with its client's login.)
//   - Newer epochs win. An older one is accepted only if a majority of the known Sentinels,
//     including dead ones, reports it.
//   - The old master stops being served as soon as a failover leader is elected, which is before
//     the promotion. Whatever role it reports after the failover, it is not served until it has
//     been a replica and is named master again, or until a majority reports it.
//   - Losing the Sentinels does not stop service, unless the master has also lost its replicas.
//   - Only the state machine makes decisions. It has no sockets, clock or goroutines.
//
// The states of a View and their transitions:
//
//	        a configuration            its master
//	        is accepted                reports role:master
//	Unknown --------------> Verifying ------------------> Serving
//	                          ^   ^                        |   |
//	                          |   |  a failover is about   |   |  the master is down,
//	                          |   |  to promote a replica, |   |  reports another role,
//	                          |   |  or this may be the    |   |  or the evidence
//	                          |   |  minority side of a    |   |  conflicts
//	                          |   |  partition             |   |
//	                          |   +------- Fenced <--------+   |
//	                          +----------- Doubt <-------------+
//
// Fenced and Doubt end when their cause is gone or another master is accepted. If a recent probe
// has verified the master, the state goes directly to Serving.
//
// # Reading order
//
//	view.go              the API that other packages use
//	machine.go           inputs and outputs of the state machine
//	state.go             how the state is derived
//	consensus.go         which configuration is accepted
//	members.go           which Sentinels have a vote
//	fence.go             failovers in progress
//	probe_result.go      what nodes report about themselves
//
// These files add sockets and goroutines around the state machine:
//
//	group.go             starts everything
//	registry.go          the list of Sentinels
//	watcher.go           polls one Sentinel; subscription.go receives its events
//	shared_address.go    chooses among the Sentinels at one address; search.go looks for others there
//	tracker.go           runs the state machine and publishes the Views
//	switchover.go        a planned failover
//	request.go           asks for a failover after a crash; request_checks.go decides when
package sentinel
