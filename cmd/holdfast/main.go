// Command holdfast is a Redis proxy that keeps its clients connected during a Sentinel failover.
//
// This package parses arguments and prints results. Package daemon runs the proxy, and package
// control talks to a running one.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"holdfast/vip"
)

// Exit codes.
const (
	exitOK          = 0
	exitFailure     = 1 // a runtime error, or a check that did not pass
	exitUsage       = 2
	exitUnreachable = 3
	exitAtRisk      = 4 // working now, but the next failure would lose clients or data
)

const exitCodesHelp = `  0  success
  1  runtime error, or a check did not pass (such as: not ready)
  2  invalid usage or configuration
  3  no running holdfast responds
  4  doctor only: working now, but at risk from the next failure or open to the network`

func main() {
	vip.ExecIfNotifyHelper()
	os.Exit(run(context.Background(), os.Args[1:], os.Stdout, os.Stderr))
}

// commands returns all subcommands. Dispatch, help, completions and the man page use this table.
func commands() []command {
	return []command{
		{"init", "", "write a configuration for a cluster and a use", aboutInit, examplesInit, initCommand},
		{"run", "[FILE]", "run the proxy", aboutRun, examplesRun, runCommand},
		{"check", "[FILE]", "check a configuration and report all errors", aboutCheck, examplesCheck, checkCommand},
		{"acl", "[FILE]", "print the Redis ACL rules that a configuration needs", aboutACL, examplesACL, aclCommand},
		{"doctor", "[FILE]", "find problems in the Sentinels, the Redis nodes and this machine", aboutDoctor, examplesDoctor, doctorCommand},
		{"status", "", "show the state of a running holdfast", aboutStatus, examplesStatus, statusCommand},
		{"history", "", "list failovers, troubles, reloads and moves of a virtual address", aboutHistory, examplesHistory, historyCommand},
		{"ready", "", "check whether a running holdfast can serve clients", aboutReady, examplesReady, probeCommand("/readyz")},
		{"health", "", "check whether a running holdfast is alive, for container health checks", aboutHealth, examplesHealth, probeCommand("/healthz")},
		{"clients", "", "list the clients of a running holdfast, or disconnect one", aboutClients, examplesClients, clientsCommand},
		{"top", "", "show which clients cause the load", aboutTop, examplesTop, topCommand},
		{"slowlog", "", "list slow commands and the clients that sent them", aboutSlowlog, examplesSlowlog, slowlogCommand},
		{"switchover", "[MASTER]", "make another node the Redis master without losing writes", aboutSwitchover, examplesSwitchover, switchoverCommand},
		{"reload", "", "apply a new configuration or binary without disconnecting clients", aboutReload, examplesReload, reloadCommand},
		{"yield", "[NAME]", "move virtual addresses and their clients to another node", aboutYield, examplesYield, yieldCommand},
		{"completion", "bash|zsh|fish", "print the completion script for a shell", aboutCompletion, examplesCompletion, completionCommand},
		{"man", "", "print the manual page", aboutMan, examplesMan, manCommand},
		{"version", "", "print the version and commit", "Prints the version and commit of this binary.", "holdfast version", versionCommand},
	}
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	out := streams{stdout, stderr}
	if len(args) == 0 {
		printUsage(stderr)
		return exitUsage
	}
	name, rest := splitCommand(args)
	switch name {
	case "help", "-h", "-help", "--help":
		if len(rest) == 0 {
			printUsage(stdout)
			return exitOK
		}
		name, rest = rest[0], []string{"-h"}
	case "-v", "-V", "-version", "--version":
		name = "version"
	}
	for _, c := range commands() {
		if c.Name == name {
			return c.run(ctx, rest, out)
		}
	}
	fmt.Fprintf(stderr, "holdfast: unknown command %q\n\n", name)
	printUsage(stderr)
	return exitUsage
}

// splitCommand returns the command's name and its arguments. Flags with values may come before the
// name. Flags or a YAML file without a command mean "run".
func splitCommand(args []string) (name string, rest []string) {
	if slices.Contains([]string{"-h", "-help", "--help", "-v", "-V", "-version", "--version"}, args[0]) {
		return args[0], args[1:]
	}
	i := 0
	for i < len(args) && strings.HasPrefix(args[i], "-") {
		if i++; !strings.Contains(args[i-1], "=") {
			i++
		}
	}
	if i >= len(args) || strings.HasSuffix(args[i], ".yaml") || strings.HasSuffix(args[i], ".yml") ||
		strings.Contains(args[i], "://") || hasTypographicDash(args[i]) { // "run" explains these mistakes
		return "run", args
	}
	return args[i], slices.Concat(args[:i], args[i+1:])
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "holdfast is a Redis proxy that keeps clients connected during a Sentinel failover.\n\n")
	for _, c := range commands() {
		fmt.Fprintf(w, "  holdfast %-10s %s\n", c.Name, c.Brief)
	}
	fmt.Fprintf(w, "\nRun \"holdfast COMMAND -h\" for the flags and examples of a command.\n\nExit codes:\n%s\n", exitCodesHelp)
}
