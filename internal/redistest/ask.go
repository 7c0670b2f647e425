package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/respclient"
)

// commandTimeout bounds a command whose context has no deadline.
const commandTimeout = 10 * time.Second

// ReplyError is an error reply as the server sent it, without the leading "-".
type ReplyError string

func (e ReplyError) Error() string { return string(e) }

// Do sends one command on a connection of its own, which comes from inside the
// node's host (a partition does not cut it off) and is authenticated with the
// node's password. It returns nil, string, int64 or []any, as RESP2 has them; an
// error reply is a ReplyError. Without a deadline in ctx it takes 10 s at most.
func (n *Node) Do(ctx context.Context, args ...any) (any, error) {
	ctx, cancel := withDefaultTimeout(ctx, commandTimeout)
	defer cancel()
	conn, err := n.Host.DialContext(ctx, "tcp", n.Addr)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", n.Name, err)
	}
	defer conn.Close()
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // polling is not to fill the table of TIME_WAIT sockets
	}
	// Closing at cancellation ends a read that hangs on a frozen node.
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	reply, err := authAndSend(wrapClientTLS(conn), n.password, args)
	var replyErr ReplyError
	if err != nil && !errors.As(err, &replyErr) {
		err = fmt.Errorf("%s: %v: %w", n.Name, args[0], errors.Join(err, ctx.Err()))
	}
	return reply, err
}

// authAndSend authenticates and sends the command in one write, and returns the reply
// to the command.
func authAndSend(conn net.Conn, password string, args []any) (any, error) {
	c := respclient.New(conn, 0)
	if password != "" {
		c.Queue("AUTH", password)
	}
	r, err := c.Do(stringArgs(args)...)
	if password != "" && err == nil && !r.Failed() {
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

// goValue turns a reply into Go's types.
func goValue(r respclient.Reply) (any, error) {
	switch {
	case r.Null:
		return nil, nil
	case r.Failed():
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
			items[i] = err // an error inside EXEC's reply is a value there
		}
	}
	return items, nil
}

// fieldMap reads a flat array of names and values, as the SENTINEL commands reply.
func fieldMap(reply any) map[string]string {
	list, _ := reply.([]any)
	m := make(map[string]string, len(list)/2)
	for i := 0; i+1 < len(list); i += 2 {
		m[fmt.Sprint(list[i])] = fmt.Sprint(list[i+1])
	}
	return m
}

// Info returns the fields of INFO section.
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

// Role is "master" or "slave", as the node itself says with ROLE; for a Sentinel
// "sentinel".
func (n *Node) Role(ctx context.Context) (string, error) {
	reply, err := n.Do(ctx, "ROLE")
	if err != nil {
		return "", err
	}
	list, ok := reply.([]any)
	if !ok || len(list) == 0 {
		return "", fmt.Errorf("%s: ROLE answered %v", n.Name, reply)
	}
	return fmt.Sprint(list[0]), nil
}
