// Command holdfast is a Redis proxy that keeps its clients connected during a Sentinel failover.
//
// This package handles flags, signals, reloads and client migration, and wires together the
// packages that implement the proxy.
package main

import (
	"context"
	"fmt"
	"io"
	"os"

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

const exitCodesHelp = `0 fine, 1 failed at run time or "no", 2 wrong usage or configuration,
3 no running holdfast answers, 4 it would serve, and not bear the next fault
(doctor).`

func main() {
	vip.ExecIfNotifyHelper()
	os.Exit(run(context.Background(), os.Args[1:], os.Stdout, os.Stderr))
}

// commands returns all subcommands. Dispatch, help, completions and the man page use this table.
func commands() []command {
	return []command{
		{"run", "", "serve until TERM or INT, then drain", aboutRun, runCommand},
		{"check", "[FILE]", "check a configuration and report all its faults", aboutCheck, checkCommand},
		{"doctor", "", "find out why a deployment fails, or will with the next fault", aboutDoctor, doctorCommand},
		{"status", "", "show what a running holdfast sees", aboutStatus, statusCommand},
		{"ready", "", "ask a running holdfast whether it can serve its clients", aboutReady, probeCommand("/readyz")},
		{"health", "", "ask a running holdfast whether it is alive, for container health checks", aboutHealth, probeCommand("/healthz")},
		{"clients", "", "list the clients of a running holdfast, or close one", aboutClients, clientsCommand},
		{"slowlog", "", "list the commands that took long, and their clients", aboutSlowlog, slowlogCommand},
		{"switchover", "MASTER", "make another node the master, without losing writes", aboutSwitchover, switchoverCommand},
		{"reload", "", "replace this process by the program and configuration on disk, with all clients", aboutReload, reloadCommand},
		{"yield", "[NAME]", "move virtual addresses to another node, with their clients", aboutYield, yieldCommand},
		{"completion", "bash|zsh|fish", "print the completion script for a shell", aboutCompletion, completionCommand},
		{"man", "", "print the manual page", aboutMan, manCommand},
		{"version", "", "print version and commit", "Prints version and commit.", versionCommand},
	}
}

// run executes a command line and returns the exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	out := streams{stdout, stderr}
	if len(args) == 0 {
		printUsage(stderr)
		return exitUsage
	}
	name, rest := args[0], args[1:]
	switch name {
	case "help", "-h", "-help", "--help":
		if len(rest) == 0 {
			printUsage(stdout)
			return exitOK
		}
		name, rest = rest[0], []string{"-h"}
	case "-version", "--version":
		name = "version"
	}
	for _, c := range commands() {
		if c.Name == name {
			return c.run(ctx, rest, out)
		}
	}
	fmt.Fprintf(stderr, "holdfast: there is no command %q\n\n", name)
	printUsage(stderr)
	return exitUsage
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "holdfast is one Redis address in front of a Sentinel cluster.\n\n")
	for _, c := range commands() {
		fmt.Fprintf(w, "  holdfast %-10s %s\n", c.Name, c.Brief)
	}
	fmt.Fprintf(w, "\nholdfast COMMAND -h tells the flags of a command.\nExit codes: %s\n", exitCodesHelp)
}
