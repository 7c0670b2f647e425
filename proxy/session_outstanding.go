package proxy

// outstanding is a set of things that are unfinished between holdfast and a client. Code that asks
// whether a client is done, in any sense, tests one of the masks below. A new kind of unfinished
// work needs a bit here, and TestMasksDecideOnEveryBit then asks each mask about it.
type outstanding uint16

const (
	outAtMaster    outstanding = 1 << iota // accepted commands have no reply yet
	outAtReplica                           // a batch of reads is in flight to a replica
	outUnconfirmed                         // replies await acknowledgement by replicas
	outUnread                              // replies did not fit into the client's socket
	outInput                               // the client has sent, or may have sent, input that is not accepted yet
	outHalfCommand                         // the rest of a large command has yet to arrive
	outHalfReply                           // the client has received only part of a reply from its upstream
	outTransaction                         // a MULTI is open
	outAbort                               // the rest of a refused pipeline is expected
	outClosing                             // the session closes once its output is flushed
	outEnd
)

const (
	// bufferedOutput must be written before a session may be closed normally.
	bufferedOutput = outUnconfirmed | outUnread
	// awaitsReply makes a client active in the list of clients.
	awaitsReply = outAtMaster | outAtReplica | outUnconfirmed
	// blocksOwnOutput keeps holdfast from sending a reply or push of its own now.
	blocksOwnOutput = outAtReplica | outHalfReply
	// blocksIdle keeps a drain from closing the client.
	blocksIdle = outAtMaster | outAtReplica | outInput | outTransaction | outClosing
	// blocksReplicaRead sends the client's next commands to the master.
	blocksReplicaRead = outAtMaster | outAtReplica | outHalfCommand | outTransaction | outAbort
	// blocksSharing keeps a pinned session on its exclusive upstream.
	blocksSharing = outAtMaster | outHalfReply | outTransaction
	// blocksHandover cannot be written to a snapshot.
	blocksHandover = outAtReplica | outUnconfirmed | outHalfCommand | outHalfReply | outAbort | outClosing
)

// outstanding returns what is unfinished for the session.
func (s *session) outstanding() outstanding {
	return outAtMaster.when(s.pending != nil) |
		outAtReplica.when(s.batch != nil) |
		outUnconfirmed.when(s.out.unconfirmed != nil) |
		outUnread.when(len(s.out.buf) > 0) |
		outInput.when(len(s.in.buf) > 0 || s.in.mayHaveMore) |
		outHalfCommand.when(s.in.partial == partialStreamed || s.in.partial == partialDiscarded) |
		outHalfReply.when(s.midReply()) |
		outTransaction.when(s.state.InMulti()) |
		outAbort.when(s.in.abort.active()) |
		outClosing.when(s.closure.closing)
}

func (o outstanding) when(condition bool) outstanding {
	if condition {
		return o
	}
	return 0
}

// has reports whether anything in mask is outstanding.
func (s *session) has(mask outstanding) bool { return s.outstanding()&mask != 0 }
