package command

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/resp"
)

// Helpers that build requests and replies.

const okReply = "+OK\r\n"

func request(words string) string { return string(Encode(strings.Fields(words)...)) }
func integer(n int) string        { return ":" + strconv.Itoa(n) + "\r\n" }
func bulk(s string) string        { return "$" + strconv.Itoa(len(s)) + "\r\n" + s + "\r\n" }
func array(elements ...string) string {
	return "*" + strconv.Itoa(len(elements)) + "\r\n" + strings.Join(elements, "")
}

// forEachServer runs test for each available server, with its parsed Table and the raw flags of
// each command by name.
func forEachServer(t *testing.T, test func(t *testing.T, table *Table, flags map[string][]string)) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			reply := fetchCommandReply(t, redistest.New(t, redistest.Options{Server: server}).Nodes[0].Addr)
			flags := map[string][]string{}
			collectFlags(flags, reply)
			test(t, ParseTable(reply), flags)
		})
	}
}

// fetchCommandReply returns the server's reply to COMMAND.
func fetchCommandReply(t *testing.T, addr string) []byte {
	t.Helper()
	c, err := respclient.Dial(addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Send("COMMAND")
	reply, err := c.Frame()
	if err != nil {
		t.Fatal(err)
	}
	return []byte(reply)
}

func collectFlags(flags map[string][]string, commands []byte) {
	for row := range resp.Elements(commands) {
		var fields [][]byte
		for f := range resp.Elements(row) {
			fields = append(fields, f)
		}
		name, _ := resp.String(fields[0])
		cmdFlags := []string{}
		for f := range resp.Elements(fields[2]) {
			text, _ := resp.String(f)
			cmdFlags = append(cmdFlags, string(text))
		}
		if flags[Lower(name)] = cmdFlags; len(fields) > 9 {
			collectFlags(flags, fields[9])
		}
	}
}
