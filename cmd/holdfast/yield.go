package main

import (
	"context"
	"flag"
	"net/url"
)

const aboutYield = `Makes the running holdfast on this machine move its virtual addresses to another node:
those of the vip NAME, or all. If handover.address is configured, clients move, too,
and notice only a pause. Otherwise, and if a client cannot move, its connection is
closed and it reconnects.

This node does not take the addresses back, whatever its priority, unless no other node
owns them. To get them back, run the command on the node that has them.

Exit code 0: another node has them; otherwise 1, and this node serves on.`

// yieldCommand implements "holdfast yield".
func yieldCommand(flags *flag.FlagSet) action {
	resolveTarget := targetFlags(flags)
	return func(ctx context.Context, name string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		return postAndStream(ctx, target, "/yield?"+url.Values{"vip": {name}}.Encode(), out)
	}
}
