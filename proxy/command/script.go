package command

import (
	"bytes"
	"strconv"

	"holdfast/resp"
)

// CalledSHA returns the digest in an EVALSHA or EVALSHA_RO, and nil for any other command. cmd may be
// incomplete.
func CalledSHA(cmd []byte) []byte {
	name := resp.Name(cmd)
	if !Is(name, "evalsha") && !Is(name, "evalsha_ro") {
		return nil
	}
	const at, size = len("*3\r\n$7\r\nEVALSHA\r\n$40\r\n"), 40
	if len(name) == 7 && len(cmd) >= at+size && string(cmd[2:8]) == "\r\n$7\r\n" && cmd[0] == '*' && string(cmd[at-5:at]) == "$40\r\n" { // the usual form
		return cmd[at : at+size]
	}
	if cmd[0] == '*' {
		start, size := locateArg(cmd, 1)
		return cmd[start:min(start+size, len(cmd))]
	}
	if args := resp.Args(nil, cmd); len(args) > 1 {
		return args[1]
	}
	return nil
}

// LocateScript returns the offset and the size of the script in cmd, a multibulk request of kind
// Script that may end before the script does. size is 0 if it has none. isLoad distinguishes SCRIPT
// LOAD from EVAL.
func LocateScript(cmd []byte) (start, size int, isLoad bool) {
	count, _ := parseHeader(cmd, 0, '*')
	if count < 3 { // the server checks this before the user's permissions
		return 0, 0, false
	}
	if !Is(resp.Name(cmd), "script") {
		start, size = locateArg(cmd, 1)
		return start, size, false
	}
	if start, size = locateArg(cmd, 1); count != 3 || start+size > len(cmd) || !Is(cmd[start:start+size], "load") {
		return 0, 0, false
	}
	start, size = locateArg(cmd, 2)
	return start, size, true
}

// locateArg returns the offset and the size of an argument of a multibulk request, or zeros if its
// header has not arrived.
func locateArg(cmd []byte, index int) (start, size int) {
	_, at := parseHeader(cmd, 0, '*')
	for range index + 1 {
		if size, start = parseHeader(cmd, at, '$'); start == 0 {
			return 0, 0
		}
		at = start + size + 2
	}
	return start, size
}

// parseHeader returns the number in the header line at cmd[at:] and the offset after that line, or
// zeros.
func parseHeader(cmd []byte, at int, kind byte) (n, end int) {
	if at >= len(cmd) || cmd[at] != kind {
		return 0, 0
	}
	digits, _, complete := bytes.Cut(cmd[at+1:], []byte("\r\n"))
	value, err := strconv.ParseUint(string(digits), 10, strconv.IntSize-2) // sums cannot overflow
	if !complete || err != nil {
		return 0, 0
	}
	return int(value), at + len(digits) + 3
}
