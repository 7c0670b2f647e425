package command

import (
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
	return withRemainingTimeout(cmd, waited)
}

// withRemainingTimeout returns the blocking command cmd with its timeout reduced by waited. It
// returns nil if it cannot find or parse the timeout.
func withRemainingTimeout(cmd []byte, waited time.Duration) []byte {
	args := resp.Args(nil, cmd)
	pos, unit := timeoutArg(args)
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
	if unit == time.Millisecond {
		words[pos] = strconv.FormatInt(max(1, int64(left)), 10)
	} else {
		words[pos] = strconv.FormatFloat(max(0.001, left), 'f', 3, 64)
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
func timeoutArg(args [][]byte) (pos int, unit time.Duration) {
	if len(args) == 0 {
		return 0, 0
	}
	switch Lower(args[0]) {
	case "blpop", "brpop", "brpoplpush", "bzpopmin", "bzpopmax", "blmove":
		return len(args) - 1, time.Second
	case "blmpop", "bzmpop":
		return 1, time.Second
	case "xread", "xreadgroup":
		pos, _ = blockOption(args)
		return pos, time.Millisecond
	}
	return 0, 0
}

// blockOption returns the index of the BLOCK timeout in an XREAD or XREADGROUP. Redis accepts
// options in any order, and the last occurrence wins. pos is 0 if there is no timeout or its
// position is uncertain. mayBlock reports whether the command might block.
func blockOption(args [][]byte) (pos int, mayBlock bool) {
	for i := 1; i < len(args)-1; i++ {
		switch {
		case IsOption(args[i], "streams"):
			return pos, pos > 0
		case IsOption(args[i], "block"):
			i++
			pos = i
		case IsOption(args[i], "count"):
			i++
		case IsOption(args[i], "group"):
			i += 2 // the group and the consumer may have any name
		case IsOption(args[i], "noack"):
		default: // an option of a newer server, with an unknown number of arguments
			return 0, pos > 0 || slices.ContainsFunc(args[i:], func(a []byte) bool { return IsOption(a, "block") })
		}
	}
	return pos, pos > 0
}
