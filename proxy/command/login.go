package command

import (
	"fmt"
	"strconv"
	"strings"

	"holdfast/resp"
)

// The server's replies to a malformed AUTH or HELLO.
const (
	replyAuthArity       = "-ERR wrong number of arguments for 'auth' command\r\n"
	replySyntaxError     = "-ERR syntax error\r\n"
	replyBadProtoVersion = "-ERR Protocol version is not an integer or out of range\r\n"
	replyNoProto         = "-NOPROTO unsupported protocol version\r\n"
)

// The server's replies to a client that is not logged in, or whose login fails.
const (
	TextNoAuth    = "-NOAUTH Authentication required.\r\n"
	TextWrongPass = "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
	TextHelloAuth = "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time\r\n"
)

// Login is a parsed AUTH or HELLO.
type Login struct {
	Given      bool // the command contains credentials
	User, Pass []byte
	Proto      int    // 2 or 3; 0 if not specified
	Rest       []byte // the HELLO without its AUTH option
}

// ParseLogin parses an AUTH or a HELLO. If the command is malformed, errReply is the error that the
// server would send.
func ParseLogin(k Kind, cmd []byte) (login Login, errReply string) {
	switch args := resp.Args(nil, cmd); {
	case k == Hello:
		return parseHello(args)
	case len(args) < 2:
		return login, replyAuthArity
	case len(args) == 2:
		return Login{Given: true, User: []byte("default"), Pass: args[1]}, ""
	case len(args) == 3:
		return Login{Given: true, User: args[1], Pass: args[2]}, ""
	}
	return login, replySyntaxError
}

// parseHello reports the same errors as helloCommand in Redis, in the same order.
func parseHello(args [][]byte) (login Login, errReply string) {
	rest := []string{"HELLO"}
	if len(args) > 1 {
		version, err := strconv.Atoi(string(args[1]))
		switch {
		case err != nil:
			return login, replyBadProtoVersion
		case version != 2 && version != 3:
			return login, replyNoProto
		}
		login.Proto, rest = version, append(rest, string(args[1]))
	}
	for i := 2; i < len(args); i++ {
		switch argsLeft := len(args) - 1 - i; {
		case IsOption(args[i], "auth") && argsLeft >= 2:
			login.Given, login.User, login.Pass = true, args[i+1], args[i+2]
			i += 2
		case IsOption(args[i], "setname") && argsLeft >= 1:
			rest = append(rest, "SETNAME", string(args[i+1]))
			i++
		default:
			return login, fmt.Sprintf("-ERR Syntax error in HELLO option '%s'\r\n", oneLine(args[i]))
		}
	}
	login.Rest = Encode(rest...)
	return login, ""
}

// oneLine replaces control characters with spaces, so that they cannot break the framing.
func oneLine(word []byte) string {
	return strings.Map(func(c rune) rune { return max(c, ' ') }, string(word))
}

// LeavesRESP3 reports whether an AUTH, HELLO or RESET switches the connection to RESP2, which has
// no pushes.
func LeavesRESP3(k Kind, cmd []byte) bool {
	args := resp.Args(nil, cmd)
	return k == Reset || k == Hello && len(args) > 1 && string(args[1]) == "2"
}
