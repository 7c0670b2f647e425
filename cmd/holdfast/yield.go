package main

import (
	"context"
	"flag"
	"net/url"

	"holdfast/cmd/holdfast/internal/control"
)

const aboutYield = `Tells the holdfast that runs on this machine to move its virtual addresses to another
node: those of the vip called NAME, or all of them. If handover.address is set, clients
migrate with the addresses and notice only a pause. Otherwise they are disconnected and
must reconnect, as must any client that cannot migrate.

Whatever its priority, this node takes the addresses back only if no other node owns
them. To move them back, run this command on the node that owns them.

Exits with 0 if another node now owns the addresses, 1 if not (this node keeps serving),
and 3 if holdfast does not respond.`

const examplesYield = `# Move all virtual addresses away before maintenance:
holdfast yield
# Move only those of the vip called redis:
holdfast yield redis`

// yieldCommand implements "holdfast yield".
func yieldCommand(flags *flag.FlagSet) action {
	return targetAction(flags, func(ctx context.Context, target, name string, out streams) int {
		if _, err := control.Status(ctx, target); err != nil {
			return out.report(err)
		}
		return postAndStream(ctx, target, "/yield?"+url.Values{"vip": {name}}.Encode(), out)
	})
}
