package redismodel

import (
	"strconv"
	"strings"
)

const (
	replyOK = "+OK\r\n"

	errSyntax     = "-ERR syntax error\r\n"
	errNotInteger = "-ERR value is not an integer or out of range\r\n"
	errWrongType  = "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"
	errNoAuth     = "-NOAUTH Authentication required.\r\n"
	errWrongPass  = "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
	errReadOnly   = "-READONLY You can't write against a read only replica.\r\n"
	errNoReplicas = "-NOREPLICAS Not enough good replicas to write.\r\n"
	errMasterDown = "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n"
	errLoading    = "-LOADING Redis is loading the dataset in memory\r\n"
	errBusy       = "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
	errNoScript   = "-NOSCRIPT No matching script. Please use EVAL.\r\n"
	errDemoted    = "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)\r\n"
	errUnblocked  = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
	errExecAbort  = "-EXECABORT Transaction discarded because of previous errors.\r\n"
)

var lineBreaks = strings.NewReplacer("\r", " ", "\n", " ")

// failure returns an error reply with the code ERR.
func failure(text string) string { return "-ERR " + lineBreaks.Replace(text) + "\r\n" }

func wrongArity(name string) string {
	return failure("wrong number of arguments for '" + name + "' command")
}

func integer[T int | int64](n T) string { return ":" + strconv.FormatInt(int64(n), 10) + "\r\n" }

func bulk(s string) string { return "$" + strconv.Itoa(len(s)) + "\r\n" + s + "\r\n" }

func aggregate(kind string, elements ...string) string {
	return kind + strconv.Itoa(len(elements)) + "\r\n" + strings.Join(elements, "")
}

func array(elements ...string) string { return aggregate("*", elements...) }

func bulks(texts ...string) string {
	elements := make([]string, len(texts))
	for i, text := range texts {
		elements[i] = bulk(text)
	}
	return array(elements...)
}

func (c *Conn) null() string      { return choose(c.Proto == 3, "_\r\n", "$-1\r\n") }
func (c *Conn) nullArray() string { return choose(c.Proto == 3, "_\r\n", "*-1\r\n") }

func (c *Conn) push(elements ...string) string {
	return aggregate(choose(c.Proto == 3, ">", "*"), elements...)
}

// pairs returns a map of alternating names and values.
func (c *Conn) pairs(elements ...string) string {
	if c.Proto == 2 {
		return array(elements...)
	}
	return "%" + strconv.Itoa(len(elements)/2) + "\r\n" + strings.Join(elements, "")
}

func (c *Conn) verbatim(text string) string {
	if c.Proto == 2 {
		return bulk(text)
	}
	return "=" + bulk("txt:" + text)[1:]
}

// parseInt accepts only the canonical form, as Redis does.
func parseInt(text string) (int64, bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil && strconv.FormatInt(n, 10) == text
}

// matches reports whether text matches a pattern whose only wildcard is a trailing "*".
func matches(pattern, text string) bool {
	prefix, wild := strings.CutSuffix(pattern, "*")
	return text == pattern || wild && strings.HasPrefix(text, prefix)
}
