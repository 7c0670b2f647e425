package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"os"

	"holdfast/config"
)

const healthEnvVar = "HOLDFAST_HEALTH"

// request is the action of a command that talks to the holdfast at the health address target.
type request func(ctx context.Context, target, operand string, out streams) int

// targetAction defines the flags of targetFlags, and returns an action that passes the target to next.
func targetAction(flags *flag.FlagSet, next request) action {
	resolveTarget := targetFlags(flags)
	return func(ctx context.Context, operand string, out streams) int {
		target, ok := resolveTarget(out)
		if !ok {
			return exitUsage
		}
		return next(ctx, target, operand, out)
	}
}

// targetFlags defines the flags -a and -c, which select a running holdfast. The returned function
// evaluates them and returns the health address of that instance.
func targetFlags(flags *flag.FlagSet) func(out streams) (target string, ok bool) {
	address := flags.String("a", "", "health `address` of the running holdfast, as host:port, host, port or URL")
	addAlias(flags, "health", "a")
	file := flags.String("c", "", "read the health address from this configuration `file`; without -a and -c, it comes from "+healthEnvVar+" or "+defaultConfigFile+", or is the default")
	addAlias(flags, "config", "c")
	return func(out streams) (target string, ok bool) {
		var err error
		switch {
		case *address != "" && *file != "":
			err = errors.New("-a and -c both set the health address; use only one of them")
		case *file != "":
			health, err := config.LoadHealth(*file)
			if err != nil {
				printConfigErrors(*file, err, out)
				return "", false
			}
			target = health.Address
		case *address != "":
			target, err = parseHealthAddress("-a", *address)
		case os.Getenv(healthEnvVar) != "":
			target, err = parseHealthAddress(healthEnvVar, os.Getenv(healthEnvVar))
		default:
			target = implicitHealthAddress()
		}
		if err == nil {
			target, err = dialAddress(target)
		}
		return target, out.report(err) == exitOK
	}
}

func parseHealthAddress(source, text string) (string, error) {
	address, err := config.ParseHealthAddress(text)
	if err != nil {
		return "", fmt.Errorf("health.address: %w (%s)", err, source)
	}
	return address, nil
}

// implicitHealthAddress returns the health address in the default file, or else the default one.
// Errors in the file are ignored: the user has not named it, and may not be allowed to read it.
func implicitHealthAddress() string {
	var health config.Health
	if file := implicitConfigFile(); file != "" {
		health, _ = config.LoadHealth(file)
	}
	return cmp.Or(health.Address, config.Default().Health.Address)
}

// dialAddress converts a listen address to an address to dial: a wildcard host becomes the loopback
// address.
func dialAddress(address string) (string, error) {
	if address == "" {
		return "", errors.New("health.address is empty, so this holdfast has no HTTP server")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("health address %q is not host:port", address)
	}
	if port == "0" {
		return "", errors.New("health.address has port 0, so the system chose a port; find the address in holdfast's log and pass it with -a")
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip == netip.IPv4Unspecified() {
		host = "127.0.0.1"
	} else if err == nil && ip == netip.IPv6Unspecified() {
		host = "::1"
	}
	return net.JoinHostPort(host, port), nil
}
