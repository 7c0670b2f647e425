// Package oldserver imitates versions of Redis that cannot be installed.
package oldserver

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidwall/redcon"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/respclient"
	"holdfast/resp"
)

// oldServer is a version of Redis that cannot be installed: "3.2", "4.0" or "5.0".
type oldServer string

// Imitate returns an address at which n replies like Redis "3.2", "4.0" or "5.0", as far as
// holdfast's own commands and blocking commands are concerned. It does not support subscribers.
func Imitate(tb testing.TB, n *redistest.Node, version string) (addr string) {
	tb.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	var accepting, serving sync.WaitGroup
	var conns []net.Conn
	accepting.Go(func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", n.Addr)
			if err != nil {
				client.Close()
				continue
			}
			conns = append(conns, client, server)
			client, server = redistest.WrapServerTLS(client), redistest.WrapClientTLS(server)
			sent := make(chan string, 1<<12)
			serving.Go(func() { oldServer(version).forwardRequests(server, client, sent); server.Close() })
			serving.Go(func() { oldServer(version).forwardReplies(client, server, sent); client.Close() })
		}
	})
	tb.Cleanup(func() {
		ln.Close()
		accepting.Wait()
		for _, c := range conns {
			c.Close()
		}
		serving.Wait()
	})
	return ln.Addr().String()
}

// forwardRequests also passes each command to sent, as lower-case words.
func (v oldServer) forwardRequests(server, client net.Conn, sent chan<- string) {
	defer close(sent)
	for commands := redcon.NewReader(client); ; {
		cmd, err := commands.ReadCommand()
		if err != nil {
			return
		}
		words := strings.ToLower(strings.Trim(fmt.Sprintf("%s", cmd.Args), "[]"))
		if v.refusal(words) != "" {
			cmd.Raw = resp.AppendRequest(nil, "no-such-command")
		}
		sent <- words
		server.Write(cmd.Raw) // forwardReplies notices a broken connection
	}
}

func (v oldServer) forwardReplies(client, server net.Conn, sent <-chan string) {
	var unread []byte
	for {
		reply, err := respclient.ReadFrame(server, &unread)
		if err != nil {
			return
		}
		io.WriteString(client, v.rewrite(<-sent, reply))
	}
}

var (
	commandsSince6    = regexp.MustCompile(`^(hello|reset|acl|spublish|function|blmove|blmpop|bzmpop|command docs)\b`)
	commandsSince5    = regexp.MustCompile(`^(replicaof|x|bzpop|client (id|unblock|kill type replica)|config set \S*replica)`)
	settingsSince5    = regexp.MustCompile(`^config get \S*replica`)
	fractionalTimeout = regexp.MustCompile(`^b[lrz]pop.* \d*\.\d*$`)
	versionFields     = regexp.MustCompile(`(redis|valkey)_version:.*\n`)
	fieldsSince4      = regexp.MustCompile(`(master_replid2?|second_repl_offset):.*\n`)
)

// refusal returns the reply to a command that this version does not execute, or "".
func (v oldServer) refusal(words string) string {
	switch name, _, _ := strings.Cut(words, " "); {
	case commandsSince6.MatchString(words), v < "5" && commandsSince5.MatchString(words):
		return "-ERR unknown command '" + name + "'\r\n"
	case v < "5" && settingsSince5.MatchString(words):
		return "*0\r\n"
	case fractionalTimeout.MatchString(words):
		return "-ERR timeout is not an integer or out of range\r\n"
	}
	return ""
}

func (v oldServer) rewrite(words, reply string) string {
	switch {
	case v.refusal(words) != "":
		return v.refusal(words)
	case strings.HasPrefix(reply, "-WRONGPASS"):
		return "-ERR invalid password\r\n"
	case reply[0] == '-' && v < "5":
		return strings.ReplaceAll(reply, "replica", "slave")
	case reply[0] == '*' && words == "command":
		return v.commandTable(reply)
	case reply[0] == '$' && strings.HasPrefix(words, "info"):
		info, _ := resp.String([]byte(reply))
		info = versionFields.ReplaceAll(info, []byte("redis_version:"+v+".12\r\n"))
		if v < "4" {
			info = fieldsSince4.ReplaceAll(info, nil)
		}
		return string(redcon.AppendBulk(nil, info))
	}
	return reply
}

// commandTable reduces a reply to COMMAND to the six fields and the flags that Redis 5 has.
func (v oldServer) commandTable(reply string) string {
	oldFlags := strings.Fields("write readonly denyoom admin pubsub noscript random loading stale fast movablekeys")
	array := func(items []string) string { return fmt.Sprintf("*%d\r\n%s", len(items), strings.Join(items, "")) }
	var rows []string
	for row := range resp.Elements([]byte(reply)) {
		f := slices.Collect(resp.Elements(row))
		var flags []string
		for flag := range resp.Elements(f[2]) {
			if text, _ := resp.String(flag); slices.Contains(oldFlags, string(text)) {
				flags = append(flags, string(flag))
			}
		}
		if name, _ := resp.String(f[0]); v.refusal(string(name)) == "" {
			rows = append(rows, fmt.Sprintf("*6\r\n%s%s%s%s%s%s", f[0], f[1], array(flags), f[3], f[4], f[5]))
		}
	}
	return array(rows)
}
