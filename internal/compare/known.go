package compare

import (
	"fmt"
	"regexp"
	"strings"
)

// knownDifferences are the differences that docs/compatibility.md names: the talk up to there,
// and what differs. A talk ends with one.
var knownDifferences = []*regexp.Regexp{
	// Whom the server ends on a connection that others share travels on.
	regexp.MustCompile(`(?s)\nadmin: (ACL DELUSER|CLIENT KILL) [^\n]*\n=> \w+'s connection has ended: directly true, through holdfast false`),
	// Who came in without a login has to log in for another connection, once that is asked for.
	regexp.MustCompile(`(?is)\nadmin: (ACL DELUSER|ACL SETUSER \w+ off|ACL SETUSER all >other|CONFIG SET requirepass).*(\n  holdfast .*(NOAUTH |unauthenticated |and the end$)|\n=> \w+'s connection has ended: directly false)`),
	// Who has lost the right to say what set the connection up cannot have another one like it.
	regexp.MustCompile(`(?is)SELECT.*\nadmin: ACL SETUSER \w+ -select.*(\n  holdfast .*and the end$|directly false, through holdfast true)`),
	// Inside a MULTI a WAIT is not told of the writes before it.
	regexp.MustCompile(`(?is)MULTI.*WAIT.*\n  directly .*"\*\d+\\r\\n.*:0\\r\\n.*\n  holdfast .*"\*\d+\\r\\n.*:1\\r\\n`),
	regexp.MustCompile(`(?is)MULTI.*\nadmin: ACL SETUSER [^\n]*-multi.*\nfailover.*directly false, through holdfast true`),
	// Who may not say what a WAIT needs on another connection than the last write's is told 0 for once.
	regexp.MustCompile(`(?is)AUTH (some|reader|sel).*WAIT.*\n  directly .*":1\\r\\n".*\n  holdfast .*":0\\r\\n"`),
	// Whose login has become wrong is ended by a failover.
	regexp.MustCompile(`(?s)\nadmin: (ACL DELUSER|ACL SETUSER \w+ off|ACL SETUSER all >other|CONFIG SET requirepass).*\nfailover[^\n]*\n=> \w+'s connection has ended: directly false, through holdfast true`),
	// A server tells of changes at the end of a round, which may be behind what ends the tracking or begins RESP3.
	regexp.MustCompile(`(?s)BCAST.*(?i:HELLO|QUIT|RESET|TRACKING|SUBSCRIBE|!")[^\n]*\n=> \w+ is told\n.*"invalidated: `),
	// Whoever hears of all changes hears of those by which the other side is made equal.
	regexp.MustCompile(`(?s)PSUBSCRIBE __key.*\nfailover[^\n]*\n=> \w+ is told\n  directly .*__key`),
	// Who has opted in to tracking and has nothing cached has nothing to forget.
	regexp.MustCompile(`(?s)(?i:OPTIN).*\n=> \w+ is told\n  directly [^\n]*"invalidated: all"[^\n]*\n  holdfast`),
	// Invalidations that go to another connection cannot be told to the next node.
	regexp.MustCompile(`(?s)REDIRECT #.*\nfailover[^\n]*\n=> \w+('s connection has ended: directly false, through holdfast true| is told\n.*\n  holdfast (and the end)?$)`),
	// Of a transaction whose answer is too large to be kept all is taken to have succeeded.
	regexp.MustCompile(`(?is)MULTI.*(@\d{5,}|1,20000).*(SELECT|HELLO|AUTH).*EXEC.*\n  holdfast .*and the end$`),
	// Who says RESET gets no invalidations of others any more, and these are told so.
	regexp.MustCompile(`(?is)REDIRECT #.*RESET.*\n=> \w+ is told\n.*tracking-redir-broken`),
	// Who has invalidations go to itself by its id may be on another connection by then.
	regexp.MustCompile(`(?s)(a: [^\n]*REDIRECT #a|b: [^\n]*REDIRECT #b|c: [^\n]*REDIRECT #c)\b`),
	// To Redis 7.0 every command is one that WAIT asks about, and holdfast's own come before the client's.
	regexp.MustCompile(`(?i)WAIT (0|-\d+) (?s:.*)\n  directly .*":[1-9]\\r\\n"(?s:.*)\n  holdfast .*":0\\r\\n"`),
	// The EXEC of a WATCH that was lost travels as DISCARD, which this user may not say.
	regexp.MustCompile(`(?is)WATCH.*\nfailover[^\n]*.*AUTH reader.*EXEC.*\n  holdfast .*"-ERR EXEC without MULTI`),
	// A name that is too long to be kept is not there at the next master, and so its client neither.
	regexp.MustCompile(`(?s)SETNAME @\d{4,}.*\nfailover[^\n]*\n(.*\n)?=> \w+('s connection has ended: directly false, through holdfast true| is told\n.*\n  holdfast .*and the end$)`),
	// Who is let go does what he has sent behind that at once, or a moment later.
	regexp.MustCompile(`CLIENT UNBLOCK #\w+[^\n]* \| [^\n]*\n=> \w+ is told`),
	// What stands behind another's waiting command is done in the middle of a pipeline, or after it.
	regexp.MustCompile(`(?is)( 0|BLOCK 0 [^\n]*)( \||\n).*SWAPDB.*\n=> (\w+ is told|the server has)\n`),
	// And so is what stands behind a command that another client's pipeline ends.
	regexp.MustCompile(`(?s) (0|0x0)( [^\n]*)? \| .*\n(a: [^\n]* \| [^\n]*\n=> [bc]|b: [^\n]* \| [^\n]*\n=> [ac]|c: [^\n]* \| [^\n]*\n=> [ab]) is told\n`),
	// Whether a replica answers within some milliseconds is chance.
	regexp.MustCompile(`(?i)WAIT(AOF 0)? \d+ \d\b(?s:.*)\n  directly [^\n]*:[01]\\r\\n[^\n]*\n  holdfast [^\n]*:[01]\\r\\n`),
	// How many replicas have what was written to nobody is chance.
	regexp.MustCompile(`(?i)WAIT(AOF 0)? (0|-\d+) \d+(?s:.*)\n  directly [^\n]*:[01]\\r\\n[^\n]*\n  holdfast [^\n]*:[01]\\r\\n`),
	// Before a listener's own password nothing else is looked at, and versions word it differently.
	regexp.MustCompile(`\n  directly [^\n]*"-(ERR |EXECABORT |NOAUTH HELLO)[^\n]*\n  holdfast [^\n]*"-(EXECABORT[^"]*)?NOAUTH `),
	// A server ends a client without a login to whom it has much to say.
	regexp.MustCompile(`\n=> \w+ is told\n  directly (\(\d+ that are the same\) )?and the end\n  holdfast .*-NOAUTH `),
	// What stands behind a command that waited may have been executed, if that was answered at the last moment.
	regexp.MustCompile(`(?is)( 0|BLOCK 0 [^\n]*)( \||\n).*\nfailover.*\n  holdfast .*"-UNCERTAIN the connection to the master was lost`),
	// What is sent again after a failover is told what its key is by then.
	regexp.MustCompile(`(?is)( 0|BLOCK 0 [^\n]*)( \||\n).*\nfailover[^\n]*\n=> \w+ is told\n  directly [^\n]*\n  holdfast [^\n]*"-WRONGTYPE`),
	// Valkey may read what stands behind a RESET by the limits of before.
	regexp.MustCompile(`(?i)RESET \|(?s:.*)\n  holdfast .*"-ERR Protocol error: unauthenticated `),
	// So is the order in which it lists the functions of a library.
	regexp.MustCompile(`(?is)FUNCTION LIST.*\n=> \w+ is told\n  directly .*no-writes`),
	// The order in which a server leaves all channels is chance.
	regexp.MustCompile(`(?is)MULTI.*UNSUBSCRIBE( \||\n).*EXEC.*\n=> \w+ is told\n  directly .*unsubscribe`),
	// Of one who has left the talk does not know the id.
	regexp.MustCompile(`(?is)REDIRECT #.*leaves.*(GETREDIR|TRACKINGINFO)`),
	// A command that is too large to be kept is not there at the next master.
	regexp.MustCompile(`(?is)MULTI.*@\d{5,}.*\nfailover[^\n]*\n.*\n  holdfast .*"-EXECABORT`),
	// In a large answer, or beside a subscription to several channels, it is not told whose an id is.
	regexp.MustCompile(`(?is)MULTI.*(HELLO|CLIENT (ID|LIST|INFO)).*(@\d{5,}|SUBSCRIBE \S+ \S+|1,20000).*EXEC.*\n=> \w+ is told\n`),
	regexp.MustCompile(`(?is)MULTI.*(@\d{5,}|SUBSCRIBE \S+ \S+|1,20000).*(HELLO|CLIENT (ID|LIST|INFO)).*EXEC.*\n=> \w+ is told\n`),
	// EXEC's answer is switched off as one; Redis still sends the confirmations and messages in it.
	regexp.MustCompile(`(?is)REPLY (OFF|SKIP).*MULTI.*(SUBSCRIBE|PUBLISH).*EXEC.*\n=> \w+ is told\n  directly .*(subscribe|message)`),
	// Whether a short wait is over before its client has gone is chance.
	regexp.MustCompile(`(?s) 0\.0\d+( |\n|\\).*\n=> after the end: \w+ is told\n`),
	// CLIENT REPLY is refused where the server would queue it. hasClientReplyInMulti covers what follows from that.
	regexp.MustCompile(`\n  directly (\(\d+ that are the same\) )?"\+QUEUED.*\n  holdfast (\(\d+ that are the same\) )?"-ERR Command 'client\|reply' not allowed`),
	// Who is killed is gone at the node, or here, a moment later.
	regexp.MustCompile(`(?is)CLIENT KILL [^\n|]*ID #.*(PUBLISH|PUBSUB|CLIENT KILL).*\n  directly .*":0\\r\\n".*\n  holdfast .*":1\\r\\n"`),
	// Who is ended by what stood behind another's waiting command may or may not be answered before.
	regexp.MustCompile(`(?is)( 0|BLOCK 0 [^\n]*)( \||\n).*CLIENT KILL ID #.*\n  directly (\(.*\) )?and the end\n  holdfast .* and the end$`),
	// Who ends itself in a transaction gets EXEC's answer up to there.
	regexp.MustCompile(`(?i)MULTI(?s:.*)CLIENT KILL [^\n|]*SKIPME no(?s:.*)EXEC[^\n]*\n=> \w+ is told\n  directly .* and the end\n  holdfast .* and the end`),
	// Redis 7.0 logs in by a HELLO that it then refuses for another of its options.
	regexp.MustCompile(`(?i)HELLO \d AUTH \S+ \S+ (SETNAME( "(not allowed|\\n)")?|SETNAME \S+ [^|\n]+|"?[^S|\n][^|\n]*)( \||\n)`),
	// Nobody is told when a command under CLIENT REPLY OFF is done; another client's may come first.
	regexp.MustCompile(`(?is)REPLY (OFF|SKIP).*\n=> after the end: the server has\n`),
	// A command that waits behind CLIENT REPLY SKIP is answered nevertheless, by some servers, if it did wait.
	regexp.MustCompile(`(?s)REPLY SKIP.*(?i:WAIT|BL|BZ|BR|XREAD).*\n  holdfast (\(\d+ that are the same\) )?(and the end)?$`),
	// After a QUIT, or its own end, that is not answered Redis keeps the connection.
	regexp.MustCompile(`(?is)REPLY (OFF|SKIP).*(QUIT|CLIENT KILL).*\n=> \w+'s connection has ended: directly false, through holdfast true`),
	// After a malformed command under CLIENT REPLY OFF Redis keeps a connection that it never reads again.
	regexp.MustCompile(`(?s)REPLY (OFF|SKIP).*!".*\n=> \w+'s connection has ended: directly false, through holdfast true`),
	// Current servers give no reply to a failed login while others are due.
	regexp.MustCompile(`(?s)AUTH .*\n=> (after the end: )?\w+ is told\n  directly [^\n]*\n  holdfast (\(\d+ that are the same\) )?"-WRONGPASS`),
	// An EXEC of such a login announces an answer that never comes.
	regexp.MustCompile(`(?is)MULTI.*AUTH .*EXEC.*\n  directly .*"\*\d+\\r\\n" and the end`),
	regexp.MustCompile(`(?is)MULTI.*AUTH .*EXEC.*\n  holdfast [^\n]*"\*\d+\\r\\n[^"]*-WRONGPASS `),
	// Behind a command that has waited, some servers see a malformed one only when more comes, or never.
	regexp.MustCompile(`=> \w+ is told\n  directly (\(\d+ that are the same\) )?(and the end)?\n  holdfast (\(\d+ that are the same\) )?"-ERR Protocol error: [^"]*" and the end`),
	// What was written before a failover is not known to be replicated after it.
	regexp.MustCompile(`(?is)\nfailover[^\n]*(\n(.*\n)?[^\n]*)?WAIT[^\n]*\n=> \w+ is told\n  directly [^\n]*":1\\r\\n"[^\n]*\n  holdfast [^\n]*":0\\r\\n"`),
}

func isKnownDifference(scenario Scenario, diff string) bool {
	transcript := fmt.Sprintf("\n%s=> %s", scenario, diff)
	for _, k := range knownDifferences {
		if k.MatchString(transcript) {
			return true
		}
	}
	return hasClientReplyInMulti(scenario)
}

// hasClientReplyInMulti reports whether a client says CLIENT REPLY inside its own MULTI. That is refused, and
// so is the EXEC.
func hasClientReplyInMulti(scenario Scenario) bool {
	inMulti := make(map[string]bool)
	for _, step := range scenario {
		if step.Event == eventLeave {
			delete(inMulti, step.Client)
		}
		for _, c := range step.Commands {
			switch strings.ToUpper(strings.TrimSpace(strings.TrimPrefix(strings.Join(c, " "), rawPrefix))) {
			case "MULTI":
				inMulti[step.Client] = true
			case "EXEC", "DISCARD", "RESET":
				delete(inMulti, step.Client)
			case "CLIENT REPLY ON", "CLIENT REPLY OFF", "CLIENT REPLY SKIP":
				if inMulti[step.Client] {
					return true
				}
			}
		}
	}
	return false
}
