package command

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"

	"holdfast/resp"
)

// Reissue returns the blocking command cmd with its timeout reduced by waited. It returns nil for
// any other command.
func (t *Table) Reissue(cmd []byte, waited time.Duration) []byte {
	if !t.Lookup(cmd).Blocks {
		return nil
	}
	return t.withRemainingTimeout(cmd, waited)
}

// withRemainingTimeout returns the blocking command cmd with its timeout reduced by waited. It
// returns nil if it cannot find or parse the timeout.
func (t *Table) withRemainingTimeout(cmd []byte, waited time.Duration) []byte {
	args := resp.Args(nil, cmd)
	pos, unit := t.timeoutArg(args)
	if pos <= 0 || pos >= len(args) {
		return nil
	}
	timeout, err := parseTimeout(string(args[pos]))
	if err != nil || timeout < 0 {
		return nil
	}
	if timeout == 0 {
		return cmd // no timeout
	}
	words := make([]string, len(args))
	for i, a := range args {
		words[i] = string(a)
	}
	left := timeout - float64(waited)/float64(unit)
	switch {
	case unit == time.Millisecond:
		words[pos] = strconv.FormatInt(max(1, int64(left)), 10)
	case t == nil || !t.wholeSeconds:
		words[pos] = strconv.FormatFloat(max(0.002, left), 'f', 3, 64) // Redis 6 rounds 0.001 down to 0, which never expires
	case isDigits(args[pos]): // the server refuses anything else
		words[pos] = strconv.FormatFloat(max(1, math.Ceil(left)), 'f', 0, 64)
	}
	return Encode(words...)
}

// parseTimeout parses a timeout like the server's strtold, which accepts hexadecimal numbers
// without an exponent.
func parseTimeout(text string) (float64, error) {
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return n, nil
	}
	return strconv.ParseFloat(text+"p0", 64)
}

// timeoutArg returns the index and the unit of a blocking command's timeout. pos is 0 if there is
// none.
func (t *Table) timeoutArg(args [][]byte) (pos int, unit time.Duration) {
	if len(args) == 0 {
		return 0, 0
	}
	switch syntax := t.blockingSyntaxOf(args[0]); {
	case syntax.options != nil:
		pos, _, _ = syntax.parseOptions(args)
		return pos, time.Millisecond
	case syntax.timeout < 0:
		return len(args) + syntax.timeout, time.Second
	default:
		return syntax.timeout, time.Second
	}
}

// blockOption returns the index of the BLOCK timeout in an XREAD or XREADGROUP. pos is 0 if there is
// no timeout or its position is uncertain. mayBlock reports whether the command might block.
func (t *Table) blockOption(args [][]byte) (pos int, mayBlock bool) {
	pos, _, mayBlock = t.blockingSyntaxOf(args[0]).parseOptions(args)
	return pos, mayBlock
}

// parseOptions returns the index of the BLOCK timeout and of the first argument after STREAMS; 0
// stands for a missing or uncertain one. Redis accepts options in any order, and the last
// occurrence wins.
func (syntax blockingSyntax) parseOptions(args [][]byte) (timeout, streams int, mayBlock bool) {
	var buf [maxNameLen]byte
	for i := 1; i < len(args)-1; i++ {
		word, _, _ := bytes.Cut(args[i][:min(len(args[i]), maxNameLen)], []byte{0}) // see IsOption
		name := appendLower(buf[:0], word)
		switch values, known := syntax.options[string(name)]; {
		case !known:
			return 0, 0, timeout > 0 || slices.ContainsFunc(args[i:], func(a []byte) bool { return IsOption(a, "block") })
		case values == variable:
			return timeout, i + 1, timeout > 0
		case string(name) == "block":
			i++
			timeout = i
		default:
			i += values
		}
	}
	return timeout, 0, timeout > 0
}
