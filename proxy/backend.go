package proxy

import (
	"context"
	"sync/atomic"

	"holdfast/config"
	"holdfast/internal/loss"
	"holdfast/sentinel"
)

// backend is one loop's state for one master.
type backend struct {
	loop             *loop
	master           *master
	view             *sentinel.View
	caughtUpAt       instant         // when the tracker had last processed all Sentinel events; see freshView
	ctx              context.Context // cancelled when the View is superseded
	cancel           context.CancelFunc
	dials            backoff            // after failed dials under this View
	lastDialError    string             // why the last dial failed
	busyReply        string             // the node's BUSY reply, if a dial failed because of a running script
	priority         *priorityReconnect // the sessions that reconnect first under this View
	failoverNotice   *failoverNotice    // the last failover announced to clients, or nil
	lastMaster       string             // address of the last serving master
	lastMasterSince  instant            // when it was first served
	masterChangedAt  instant            // when lastMaster last changed; zero if never
	counters         backendCounters    // statistics of this master's clients and commands
	commands         commandCounters    // statistics by command name
	latency          latencyStats       // command latencies
	publishedLatency atomic.Pointer[latencyStats]

	writes     *loss.Counter
	writesView *sentinel.View // identifies the master whose writes are counted; nil before the first

	refusedLogins map[config.Login]loginRefusal // of listeners, under this View
	doubtSeq      uint64                        // Seq of the last superseded View in the state Doubt

	sharedPools        map[poolKey]*sharedPool         // the shared upstreams
	replicaPools       map[replicaPoolKey]*replicaPool // the connections to replicas
	awaitedReplicas    []*replicaConn                  // those that have, or recently had, deferred batches
	scriptRefusals     scriptRefusals
	offsetQuery        offsetQuery
	replID             uint64 // replication id of the serving master; 0 if unknown
	authProbe          authProbe
	revokedLogins      map[poolKey]*revokedLogin // logins that the node no longer accepts
	lastReplyAt        instant                   // when the node last replied on any shared upstream
	silenceReportedFor instant                   // the value of lastReplyAt when the node was last reported as silent
	silence            silence

	ackTrackers []*ackTracker // one for each listener that waits for replicas or sets max_unreplicated

	postponedCheckAt instant // when checkPostponed is due; zero if it is not
	watchDeferrals   int     // calls of FinishWatches that have not resumed yet

	execRefusedIn     *sentinel.View     // the View under which a transaction stayed open on a shared upstream
	writesPaused      bool               // the node pauses writes but answers other commands
	pinWritesUsers    map[string]bool    // users whose writes need an exclusive upstream, because they may not send cmdWaitBarrier
	usersWithoutTable map[string]bool    // users for which the node did not return its command table
	lastEntryDenied   map[string]instant // until when lookUpLastEntries skips a user
	spares            sparePool
	nextSpareDialAt   instant // see dialSpare
}
