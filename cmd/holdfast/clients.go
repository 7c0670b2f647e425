package main

import (
	"context"
	"flag"
	"fmt"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/health"
)

const aboutClients = `Lists the clients of a running holdfast with their address, name, library, state and
command in flight. For a client that is pinned to its own connection to the master, it
shows the reason.`

const examplesClients = `holdfast clients
# Disconnect the client with ID 42:
holdfast clients --kill 42`

// clientsCommand implements "holdfast clients".
func clientsCommand(flags *flag.FlagSet) action {
	kill := flags.Uint64("kill", 0, "disconnect the client with this `id`; works only on the machine where holdfast runs")
	list := displayRequest(flags, "/clients", health.WriteClients, nil)
	return targetAction(flags, func(ctx context.Context, target, _ string, out streams) int {
		if *kill == 0 {
			return list(ctx, target, "", out)
		}
		if _, err := control.Status(ctx, target); err != nil {
			return out.report(err)
		}
		return postAndStream(ctx, target, fmt.Sprintf("/kill?client=%d", *kill), out)
	})
}

const aboutSlowlog = `Lists the last 128 commands that took longer than log.slow_commands, with the clients
that sent them. If a command was slow on the Redis node itself, that node's SLOWLOG has
its arguments. One slow command also delays the others on the same node.`

const examplesSlowlog = `holdfast slowlog --watch`

// slowlogCommand implements "holdfast slowlog".
func slowlogCommand(flags *flag.FlagSet) action {
	return targetAction(flags, displayRequest(flags, "/slowlog", health.WriteSlow, nil))
}
