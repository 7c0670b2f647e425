package main

import (
	"context"
	"flag"
	"fmt"

	"holdfast/cmd/holdfast/internal/daemon"
)

const aboutRun = `Runs the proxy until it receives SIGTERM or SIGINT. The first signal starts a drain:
virtual addresses move to another node, and busy clients get drain.timeout to finish.
Then the listeners close, and each client is closed as soon as it has no command in
flight. A second signal stops holdfast immediately.

Settings come from a file, from variables and from flags, which override both. The keys
of the file also work with --set and as variables: redis.password is
HOLDFAST_REDIS_PASSWORD, and a listener's acknowledge is HOLDFAST_LISTEN_ACKNOWLEDGE.

SIGHUP reloads: holdfast starts the installed binary, which reads the configuration
again and takes over all clients without disconnecting them.

Signals:
  TERM, INT  drain and exit; a second one exits immediately
  HUP, USR2  reload
  USR1       ignored; "holdfast status" shows the state
  QUIT       print all goroutine stacks and exit with 2, without a drain`

const examplesRun = `holdfast run -c /etc/holdfast/holdfast.yaml
# Without a configuration file:
holdfast run --sentinel 10.0.0.1,10.0.0.2,10.0.0.3 --master mymaster --listen 127.0.0.1:6379
# With the password of Redis in HOLDFAST_REDIS_PASSWORD, and another key:
holdfast run --sentinel 10.0.0.1 --master mymaster --set failover.on_crash=request
# Also serve clients that are configured for Sentinel:
holdfast run -c /etc/holdfast/holdfast.yaml --sentinel-listen 127.0.0.1:26380`

// runCommand implements "holdfast run".
func runCommand(flags *flag.FlagSet) action {
	return configAction(flags, serve)
}

// serve runs the proxy with the given configuration.
func serve(ctx context.Context, in configInput, out streams) int {
	prev, err := daemon.ReceivePredecessor()
	if err != nil {
		fmt.Fprintln(out.err, "holdfast: cannot take over from the old process:", err)
		return exitFailure
	}
	cfg, err := in.load(out)
	if err != nil {
		prev.ReportFailure(fmt.Errorf("cannot load the configuration from %s: %w", in.source(), err))
		return exitUsage
	}
	return daemon.Run(ctx, cfg, in.source(), buildInfo(), prev, out.err)
}
