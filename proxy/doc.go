// Package proxy forwards commands and replies between clients and the verified Redis master.
//
// The data path runs in event loops. Each loop owns its sessions (client connections) and its
// upstreams (connections to nodes), so forwarding a command needs no lock, channel or
// allocation. Separate goroutines dial upstreams and pass them to a loop when they are ready.
// A [sentinel.View] tells the loops which node is the master.
//
// The package maintains these invariants:
//
//   - An upstream belongs to one View, and no client command is written to it once that View is
//     superseded. Client commands reach a master only through loop.submit, which checks
//     the View before each write.
//   - Replies are sent in the order of the requests, including replies that holdfast generates.
//   - Every accepted command is answered by a node, refused, cut (its client was closed), or
//     still in flight. The counters satisfy accepted + taken over = answered + refused + cut +
//     in flight + handed over.
//   - Only connection state that a node has acknowledged is replayed on a new upstream.
//   - A command is resent only if it changes nothing or is known not to have been executed.
//
// # Reading order
//
// Start with the main types in session.go and upstream.go, and with the event loop in loop.go.
// Then follow a command:
//
//	session_input.go     the client's input is read
//	request.go           requestHandler accepts, answers or delays each command
//	session_pin.go       placement chooses a shared or an exclusive upstream
//	session_pending.go   inflight.Queue stores the command until it is answered
//	upstream.go          upstreamIO writes the command and reads the reply
//	shared_upstream.go   the same, for an upstream that several sessions share
//	reply.go             replyHandler applies the reply to the queue and the connection state
//	session_output.go    the reply is written to the client
//	reply_completion.go  work that was waiting for the reply resumes
//
// A failover starts at loop.onView in hold.go. upstream_recovery.go resends or fails the
// commands of a lost upstream. hold_attach.go attaches each session to a new upstream, which
// dial.go and package connect open.
//
// Most other files are grouped by prefix:
//
//	ack*       replies that await acknowledgement by replicas
//	cmd_*      commands that holdfast answers or rewrites
//	dial*      opening upstreams
//	handover*  moving clients to a new process or to another machine
//	hold*      sessions that wait for a master
//	pool_*     shared pools and spare upstreams
//	replica_*  reads from replicas
//	shared_*   multiplexing sessions on one upstream
//	stats*     statistics
//	tls*       TLS
//
// See docs/architecture.md for the design, and package command for how commands are classified.
package proxy
