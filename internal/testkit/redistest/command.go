package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/testkit/respclient"
)

// commandTimeout limits a command whose context has no deadline.
const commandTimeout = 10 * time.Second

// ReplyError is an error reply as the server sent it, without the leading "-".
type ReplyError string

func (e ReplyError) Error() string { return string(e) }

// Do sends one command on a new connection, authenticated with the node's password. It dials from
// the node's own host, so partitions do not affect it. The result is nil, a string, an int64 or a
// []any, following RESP2; an error reply is returned as a ReplyError. If ctx has no deadline, Do
// times out after 10 s.
func (n *Node) Do(ctx context.Context, args ...any) (any, error) {
	ctx, cancel := withDefaultTimeout(ctx, commandTimeout)
	defer cancel()
	conn, err := n.Host.DialContext(ctx, "tcp", n.Addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", n.Name, err)
	}
	defer conn.Close()
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // keep polling from filling the TIME_WAIT table
	}
	// Closing on cancellation unblocks a read from a frozen node.
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	reply, err := authAndSend(WrapClientTLS(conn), n.password, args)
	var replyErr ReplyError
	if err != nil && !errors.As(err, &replyErr) {
		err = fmt.Errorf("%s: %v: %w", n.Name, args[0], errors.Join(err, ctx.Err()))
	}
	return reply, err
}

// authAndSend sends AUTH and the command in one write, and returns the command's reply.
func authAndSend(conn net.Conn, password string, args []any) (any, error) {
	c := respclient.New(conn, 0)
	if password != "" {
		c.Queue("AUTH", password)
	}
	r, err := c.Do(stringArgs(args)...)
	if password != "" && err == nil && !r.IsError() {
		r, err = c.Receive()
	}
	if err != nil {
		return nil, err
	}
	return goValue(r)
}

func stringArgs(args []any) (strs []string) {
	for _, a := range args {
		if b, ok := a.([]byte); ok {
			a = string(b)
		}
		strs = append(strs, fmt.Sprint(a))
	}
	return strs
}

// goValue converts a reply to the Go types that Do returns.
func goValue(r respclient.Reply) (any, error) {
	switch {
	case r.Null:
		return nil, nil
	case r.IsError():
		return nil, ReplyError(r.Text)
	case r.Kind == ':':
		return strconv.ParseInt(r.Text, 10, 64)
	case r.Elems == nil:
		return r.Text, nil
	}
	items := make([]any, len(r.Elems))
	for i, e := range r.Elems {
		var err error
		if items[i], err = goValue(e); err != nil {
			items[i] = err // a nested error, as in EXEC's reply, becomes an element
		}
	}
	return items, nil
}

// fieldMap converts a flat array of names and values, as SENTINEL commands return it, to a map.
func fieldMap(reply any) map[string]string {
	list, _ := reply.([]any)
	m := make(map[string]string, len(list)/2)
	for i := 0; i+1 < len(list); i += 2 {
		m[fmt.Sprint(list[i])] = fmt.Sprint(list[i+1])
	}
	return m
}

// Info returns the fields of an INFO section.
func (n *Node) Info(ctx context.Context, section string) (map[string]string, error) {
	reply, err := n.Do(ctx, "INFO", section)
	if err != nil {
		return nil, err
	}
	m := make(map[string]string)
	for line := range strings.SplitSeq(fmt.Sprint(reply), "\r\n") {
		if k, v, ok := strings.Cut(line, ":"); ok {
			m[k] = v
		}
	}
	return m, nil
}

// Role returns the role that the node reports for ROLE: "master", "slave" or "sentinel".
func (n *Node) Role(ctx context.Context) (string, error) {
	reply, err := n.Do(ctx, "ROLE")
	if err != nil {
		return "", err
	}
	list, ok := reply.([]any)
	if !ok || len(list) == 0 {
		return "", fmt.Errorf("%s: unexpected reply to ROLE: %v", n.Name, reply)
	}
	return fmt.Sprint(list[0]), nil
}
