package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"time"

	"holdfast/cmd/holdfast/internal/control"
	"holdfast/config"
)

// command is a subcommand and its documentation. The exported fields are used by the completion and
// man page templates.
type command struct {
	Name        string
	Operand     string // positional argument: "MASTER", "[FILE]" if optional, "a|b" for a choice, "" for none
	Brief       string
	About       string
	Examples    string // shell command lines; a line that starts with # describes the next one
	defineFlags func(*flag.FlagSet) action
}

// action runs a command after its flags are parsed. operand is "" if there is none.
type action func(ctx context.Context, operand string, out streams) int

// streams are the outputs of a command: results go to out, diagnostics to err.
type streams struct{ out, err io.Writer }

// report prints err, if there is one, and returns the exit code for it.
func (out streams) report(err error) int {
	if err == nil {
		return exitOK
	}
	fmt.Fprintln(out.err, "holdfast:", err)
	if errors.As(err, new(control.NoHoldfastError)) {
		return exitUnreachable
	}
	return exitFailure
}

// run parses args and runs the command. It returns the exit code.
func (c command) run(ctx context.Context, args []string, out streams) int {
	flags := flag.NewFlagSet(c.Name, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	runAction := c.defineFlags(flags)
	flags.VisitAll(func(f *flag.Flag) {
		if value, ok := f.Value.(flag.Getter); ok && reflect.TypeOf(value.Get()) == reflect.TypeFor[time.Duration]() {
			f.Value = durationFlag{value}
		}
	})
	operand, err := c.parse(flags, args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		fmt.Fprint(out.out, c.help())
		return exitOK
	case err != nil:
		fmt.Fprintf(out.err, "holdfast: %v\n%s\n", err, c.usage())
		return exitUsage
	}
	return runAction(ctx, operand, out)
}

// durationFlag makes a duration flag accept the same forms as the configuration.
type durationFlag struct{ flag.Value }

func (f durationFlag) String() string { return fmt.Sprint(f.Value) }

func (f durationFlag) Set(text string) error {
	var d config.Duration
	if err := d.UnmarshalText([]byte(text)); err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

// parse parses args into flags. Flags may come before or after the operand.
func (c command) parse(flags *flag.FlagSet, args []string) (operand string, err error) {
	for {
		if err := flags.Parse(args); err != nil {
			if flags.Lookup("sentinel") != nil && strings.Contains(err.Error(), "not defined") {
				err = fmt.Errorf("%w; other settings go into --set KEY=VALUE, a configuration file or a variable, such as HOLDFAST_REDIS_PASSWORD", err)
			}
			const ofSet = `" for flag -set: ` // follows the quoted argument, which may contain a password
			if i := strings.LastIndex(err.Error(), ofSet); i >= 0 {
				err = errors.New("invalid argument of --set: " + err.Error()[i+len(ofSet):])
			}
			return "", err
		}
		if flags.NArg() == 0 {
			break
		}
		if strings.Contains(flags.Arg(0), "://") { // not quoted, because it may contain a password
			return "", errors.New("unexpected argument; a URL belongs after a flag such as --sentinel or -a, and several are separated by commas without spaces")
		}
		if _, err := os.Stat(flags.Arg(0)); err != nil && flags.Lookup("set") != nil && strings.Contains(flags.Arg(0), "=") && !hasTypographicDash(flags.Arg(0)) {
			return "", errors.New("unexpected argument; put --set before each KEY=VALUE")
		}
		if hasTypographicDash(flags.Arg(0)) {
			return "", fmt.Errorf("%q begins with a typographic dash; type -- instead", flags.Arg(0))
		}
		if f := flags.Lookup("if-local"); f != nil && f.Value.String() == "true" && operand != "" && (isNumber(operand) || isNumber(flags.Arg(0))) {
			return "", errors.New("too many arguments; " + portSyntaxHint)
		}
		if operand != "" || c.Operand == "" {
			return "", fmt.Errorf("unexpected argument %q", flags.Arg(0))
		}
		operand, args = flags.Arg(0), flags.Args()[1:]
	}
	if operand == "" && c.Operand != "" && c.Operand[0] != '[' {
		return "", fmt.Errorf("missing argument %s", c.Operand)
	}
	return operand, nil
}

func hasTypographicDash(arg string) bool {
	return strings.HasPrefix(arg, "–") || strings.HasPrefix(arg, "—")
}

const aliasPrefix = "the same as "

// addAlias defines another name for a flag.
func addAlias(flags *flag.FlagSet, alias, name string) {
	f := flags.Lookup(name)
	value, _ := flag.UnquoteUsage(f)
	flags.Var(f.Value, alias, aliasPrefix+dashed(name)+" `"+strings.ToUpper(value)+"`")
}

// dashed returns the name of a flag with its dashes.
func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// option describes a flag for the help text, the completions and the man page.
type option struct {
	Name  string // including the dashes
	Value string // placeholder for the argument, such as "FILE"; empty if there is none
	About string
}

func (c command) Options() (list []option) {
	flags := flag.NewFlagSet(c.Name, flag.ContinueOnError)
	c.defineFlags(flags)
	flags.VisitAll(func(f *flag.Flag) {
		value, about := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" {
			about += " (default " + f.DefValue + ")"
		}
		list = append(list, option{dashed(f.Name), strings.ToUpper(value), about})
	})
	return list
}

func (o option) String() string { return strings.TrimSpace(o.Name + " " + o.Value) }

// usage returns a one-line synopsis.
func (c command) usage() string {
	parts := []string{"usage: holdfast", c.Name}
	if c.Operand != "" {
		parts = append(parts, c.Operand)
	}
	for _, o := range c.Options() {
		if !strings.HasPrefix(o.About, aliasPrefix) {
			parts = append(parts, "["+o.String()+"]")
		}
	}
	return strings.Join(parts, " ")
}

func (c command) help() string {
	text := c.usage() + "\n\n" + c.About + "\n"
	for _, o := range c.Options() {
		text += fmt.Sprintf("\n  %s\n        %s", o, o.About)
	}
	return strings.TrimRight(text, "\n") + "\n\n" + c.ExampleSection() + "\n"
}

// ExampleSection returns the examples, indented below a heading, for the help text and the man page.
func (c command) ExampleSection() string {
	heading := "Example:"
	if strings.Contains(c.Examples, "\n") {
		heading = "Examples:"
	}
	return heading + "\n  " + strings.ReplaceAll(c.Examples, "\n", "\n  ")
}
