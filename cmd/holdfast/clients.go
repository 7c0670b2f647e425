package main

import (
	"context"
	"flag"
	"fmt"

	"holdfast/health"
)

const aboutClients = `Lists the clients of a running holdfast: address, name, library, state, the command in
flight, and why a client has its own connection to the master, if it does.`

// clientsCommand implements "holdfast clients".
func clientsCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	kill := flags.Uint64("kill", 0, "end the client with this `id`, on the machine that holdfast runs on")
	list := displayAction(flags, resolveTarget, "/clients", health.WriteClients, nil)
	return func(ctx context.Context, _ string, out streams) int {
		if *kill == 0 {
			return list(ctx, "", out)
		}
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		return postAndStream(ctx, target, fmt.Sprintf("/kill?client=%d", *kill), out)
	}
}

const aboutSlowlog = `Lists the last 128 commands that took longer than log.slow_commands, with their
clients. If a command was slow on the node itself, the node's SLOWLOG has its
arguments. While a node is busy with one command, others are slow, too.`

// slowlogCommand implements "holdfast slowlog".
func slowlogCommand(flags *flag.FlagSet) action {
	return displayAction(flags, targetFlags(flags), "/slowlog", health.WriteSlow, nil)
}
