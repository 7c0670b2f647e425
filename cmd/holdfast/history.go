package main

import (
	"flag"

	"holdfast/internal/eventlog"
)

const aboutHistory = `Lists what has happened, newest first: failovers and restarts of a master with the
writes that they lost, troubles that began or ended, reloads, and moves of a virtual
address to or from this machine. The list has the last 100 events of each kind. It
survives a reload, but not a restart of holdfast.`

const examplesHistory = `holdfast history
# Only the failovers:
holdfast history --json | jq '.[] | select(.kind == "failover")'`

// historyCommand implements "holdfast history".
func historyCommand(flags *flag.FlagSet) action {
	return targetAction(flags, displayRequest(flags, "/history", eventlog.Write, nil))
}
