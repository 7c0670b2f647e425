package upgrade_test

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/respclient"
)

// client is a connection to holdfast. Commands are given as space-separated words, and expected
// replies in the format of respclient.Reply.String.
type client struct {
	*respclient.Conn
	t    *testing.T
	name string
}

// send sends commands in one write.
func (c client) send(commands ...string) {
	c.t.Helper()
	for _, command := range commands {
		c.Queue(strings.Fields(command)...)
	}
	if err := c.Flush(); err != nil {
		c.t.Fatalf("%s: %v", c.name, err)
	}
}

func (c client) next() respclient.Reply {
	c.t.Helper()
	r, err := c.Next()
	if err != nil {
		c.t.Fatalf("%s: %v", c.name, err)
	}
	return r
}

func (c client) expect(replies ...string) {
	c.t.Helper()
	for _, want := range replies {
		if got := c.next().String(); got != want {
			c.t.Fatalf("%s: got %s, want %s", c.name, got, want)
		}
	}
}

func (c client) call(command string, replies ...string) {
	c.t.Helper()
	c.send(command)
	c.expect(replies...)
}

// scenario puts a client into a state, and returns a function that checks that it is still in that
// state. A scenario can be run again after its check.
type scenario func() (check func())

// statefulScenarios returns the scenarios whose state survives both a reload and a failover.
func (d *deployment) statefulScenarios() []scenario {
	return []scenario{
		d.identityScenario(d.dial("identity-shared", d.sharedAddr)),
		d.identityScenario(d.dial("identity-dedicated", d.dedicatedAddr)),
		d.identityScenario(d.dial("identity-tls", d.tlsAddr)),
		d.subscriberScenario(d.dial("subscriber", d.sharedAddr)),
		d.transactionScenario(d.dial("transaction", d.sharedAddr)),
		d.abortedTransactionScenario(d.dial("aborted", d.sharedAddr)),
		d.blockedScenario(d.dial("blocked", d.sharedAddr)),
		d.partialCommandScenario(d.dial("half-sent", d.sharedAddr)),
		d.replyOffScenario(d.dial("silent", d.sharedAddr)),
	}
}

// upstreamBoundScenarios returns the scenarios whose state depends on the upstream, and so survives
// a reload but not a failover.
func (d *deployment) upstreamBoundScenarios() []scenario {
	return []scenario{
		d.watchScenario(d.dial("watch-kept", d.sharedAddr), false),
		d.watchScenario(d.dial("watch-changed", d.sharedAddr), true),
		d.inFlightScenario(d.dial("in-flight", d.dedicatedAddr)),
		d.unreadRepliesScenario(d.dial("unread", d.sharedAddr)),
	}
}

// identityScenario checks the user, protocol version, name, database and id of a connection.
func (d *deployment) identityScenario(c client) scenario {
	c.send("HELLO 3 AUTH alice secret SETNAME " + c.name)
	if r := c.next(); r.Kind != '%' {
		d.t.Fatalf("%s: HELLO = %v, want a map", c.name, r)
	}
	c.call("SELECT 5", "+OK")
	c.send("CLIENT ID")
	id := c.next().String()
	return func() func() {
		return func() {
			c.call("CLIENT ID", id)
			c.call("ACL WHOAMI", `"alice"`)
			c.call("CLIENT GETNAME", `"`+c.name+`"`)
			c.send("CLIENT INFO")
			if info := c.next(); info.Kind != '=' || !strings.Contains(info.Text, " db=5 ") {
				d.t.Fatalf("%s: want RESP3 and database 5: %v", c.name, info)
			}
		}
	}
}

func (d *deployment) subscriberScenario(c client) scenario {
	c.call("SUBSCRIBE news", `*["subscribe" "news" :1]`)
	c.call("PSUBSCRIBE n*", `*["psubscribe" "n*" :2]`)
	return func() func() {
		return func() {
			c.call("PING", `*["pong" ""]`) // after a failover, the reply means that the subscriptions are restored
			if n := d.do("PUBLISH", "news", "hello"); n != int64(2) {
				d.t.Fatalf("%v subscriptions, want 2", n)
			}
			c.expect(`*["message" "news" "hello"]`, `*["pmessage" "n*" "news" "hello"]`)
		}
	}
}

func (d *deployment) transactionScenario(c client) scenario {
	return func() func() {
		c.send("MULTI", "SET tx 10", "INCR tx")
		c.expect("+OK", "+QUEUED", "+QUEUED")
		return func() {
			c.call("INCR tx", "+QUEUED")
			c.call("EXEC", "*[+OK :11 :12]")
		}
	}
}

func (d *deployment) abortedTransactionScenario(c client) scenario {
	return func() func() {
		c.send("MULTI", "INCR")
		c.expect("+OK", "-ERR wrong number of arguments for 'incr' command")
		return func() { c.call("EXEC", "-EXECABORT Transaction discarded because of previous errors.") }
	}
}

func (d *deployment) watchScenario(c client, modifyKey bool) scenario {
	return func() func() {
		c.call("WATCH "+c.name, "+OK")
		return func() {
			want := "*[+PONG]"
			if modifyKey {
				d.do("INCR", c.name)
				want = "null"
			}
			c.send("MULTI", "PING", "EXEC")
			c.expect("+OK", "+QUEUED", want)
		}
	}
}

// block sends BLPOP and more commands, and returns when the master has blocked the client.
func (d *deployment) block(c client, more ...string) {
	c.call("CLIENT SETNAME "+c.name, "+OK")
	c.send(append([]string{"BLPOP " + c.name + " 0"}, more...)...)
	must(d.t, d.holdfast.Await(d.t.Context(), func() error {
		for line := range strings.Lines(fmt.Sprint(d.do("CLIENT", "LIST"))) {
			if strings.Contains(line, " name="+c.name+" ") && strings.Contains(line, " flags=b ") {
				return nil
			}
		}
		return fmt.Errorf("%s is not blocked", c.name)
	}))
}

func (d *deployment) unblock(c client) {
	d.do("RPUSH", c.name, "job")
	c.expect(`*["` + c.name + `" "job"]`)
}

func (d *deployment) blockedScenario(c client) scenario {
	return func() func() {
		d.block(c)
		return func() { d.unblock(c) }
	}
}

// inFlightScenario leaves several kinds of commands sent but unanswered.
func (d *deployment) inFlightScenario(c client) scenario {
	return func() func() {
		d.block(c, "SET f 1", "WATCH f", "MULTI", "INCR f", "EXEC", "EVAL return(7) 0", "MULTI", "INCR f")
		return func() {
			d.unblock(c)
			c.expect("+OK", "+OK", "+OK", "+QUEUED", "*[:2]", ":7", "+OK", "+QUEUED")
			c.call("EXEC", "*[:3]")
		}
	}
}

func (d *deployment) partialCommandScenario(c client) scenario {
	return func() func() {
		// The reply to PING shows that holdfast has also read the partial command.
		echo := respclient.Request("ECHO", "two halves")
		must(d.t, c.SendRaw(respclient.Request("PING")+echo[:len(echo)-8]))
		c.expect("+PONG")
		return func() {
			must(d.t, c.SendRaw(echo[len(echo)-8:]))
			c.expect(`"two halves"`)
		}
	}
}

func (d *deployment) replyOffScenario(c client) scenario {
	return func() func() {
		c.send("CLIENT REPLY OFF")
		return func() {
			c.send("SET silent yes", "CLIENT REPLY ON", "GETDEL silent")
			c.expect("+OK", `"yes"`)
		}
	}
}

// unreadRepliesScenario does not read its replies until the check.
func (d *deployment) unreadRepliesScenario(c client) scenario {
	const replies = 20
	value := strings.Repeat("0123456789", 3000)
	d.do("SET", "large", value)
	return func() func() {
		for range replies {
			c.send("GET large")
		}
		return func() {
			for range replies {
				if r := c.next(); r.Text != value {
					d.t.Fatalf("%s: got %.40q of %d bytes", c.name, r.Text, len(r.Text))
				}
			}
		}
	}
}

// startInterruptedPipeline leaves commands in flight for when the master is killed. The retryable
// ones are held for the next master, and the -UNCERTAIN reply to the write is queued between them.
// Only the releases send commands behind a blocking one. This tree holds them, so they all succeed.
func (d *deployment) startInterruptedPipeline(c client, running binary) (check func()) {
	d.block(c, "INCR u", "GET u")
	return func() {
		d.unblock(c)
		if running.release == "" {
			c.expect(":1")
			c.expect(`"1"`)
			return
		}
		if r := c.next(); !r.IsError() || !strings.Contains(r.Text, "UNCERTAIN the connection to the master was lost") {
			d.t.Fatalf("%s: INCR = %v, want UNCERTAIN", c.name, r)
		}
		c.expect("null")
	}
}

// heldClient sends commands while there is no master, and checks their replies after the failover.
type heldClient struct{ send, check func() }

func (d *deployment) heldClients() []heldClient {
	hold := func(c client, commands []string, replies ...string) heldClient {
		return heldClient{func() { c.send(commands...) }, func() { c.expect(replies...) }}
	}
	watcher := d.dial("waiting-watch", d.sharedAddr)
	watcher.call("WATCH w", "+OK")
	return []heldClient{
		hold(d.dial("waiting-shared", d.sharedAddr), []string{"INCR a", "INCR a", "GET a"}, ":1", ":2", `"2"`),
		hold(d.dial("waiting-dedicated", d.dedicatedAddr), []string{"INCR b", "MULTI", "INCR b", "EXEC", "EVAL return(7) 0"},
			":1", "+OK", "+QUEUED", "*[:2]", ":7"),
		hold(d.dial("waiting-tls", d.tlsAddr), []string{"INCR c"}, ":1"),
		hold(d.dial("waiting-subscribe", d.sharedAddr), []string{"SUBSCRIBE x y"}, `*["subscribe" "x" :1]`, `*["subscribe" "y" :2]`),
		// The WATCH is lost with the master, so the transaction must not run.
		hold(watcher, []string{"MULTI", "INCR w", "EXEC", "GET w"}, "+OK", "+QUEUED", "null", "null"),
	}
}
