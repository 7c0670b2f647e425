package endpoint

import (
	"fmt"
	"strconv"
	"strings"
)

// redcon writes only RESP2, so the RESP3 types are written raw.

func (c *call) writeText(text string) { c.WriteRaw([]byte(text)) }

func (c *call) writeStrings(values ...string) {
	for _, v := range values {
		c.WriteBulkString(v)
	}
}

// writeMapHeader begins a map, which in RESP2 is a flat array.
func (c *call) writeMapHeader(pairs int) {
	if c.resp3 {
		c.writeText("%" + strconv.Itoa(pairs) + "\r\n")
	} else {
		c.WriteArray(2 * pairs)
	}
}

// writePushHeader begins a push, which in RESP2 is an array.
func (c *call) writePushHeader(length int) {
	if c.resp3 {
		c.writeText(">" + strconv.Itoa(length) + "\r\n")
	} else {
		c.WriteArray(length)
	}
}

// The two nulls of RESP2.
const (
	nullArray  = "*-1\r\n"
	nullString = "$-1\r\n"
)

func (c *call) writeNull(inRESP2 string) {
	if c.resp3 {
		c.writeText("_\r\n")
	} else {
		c.writeText(inRESP2)
	}
}

func (c *call) errorf(format string, args ...any) { c.WriteError(fmt.Sprintf(format, args...)) }

func (c *call) wrongArity(name string) {
	c.errorf("ERR wrong number of arguments for '%s' command", name)
}

// unknownSubcommand replies with an error, by whose text doctor recognizes an endpoint.
func (c *call) unknownSubcommand() {
	c.errorf("ERR unknown subcommand '%s'; holdfast's Sentinel endpoint only names the addresses for data commands", printable(c.args[0]))
}

// maxPrintable is how many bytes of a client's argument are quoted or stored.
const maxPrintable = 128

// printable returns the start of arg, with everything but printable ASCII replaced.
func printable(arg []byte) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, string(arg[:min(len(arg), maxPrintable)]))
}
