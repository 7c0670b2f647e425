//go:build linux

package main

import (
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"
)

// This file defines what applications send besides plain commands: scripts, transactions and logins.

// Names for class.command. A transaction counts as one command.
const (
	scriptCommand      = "EVALSHA"
	transactionCommand = "MULTI"
	loginCommands      = "AUTH SELECT GET"
)

// turns returns the commands that a connection sends in turn.
func (c class) turns() []string { return strings.Fields(c.command) }

func (c class) sends(command string) bool { return slices.Contains(c.turns(), command) }

const incrScript = "return redis.call('INCR', KEYS[1])"

var incrScriptSHA = fmt.Sprintf("%x", sha1.Sum([]byte(incrScript)))

func counterName(key int) string { return fmt.Sprintf("bench:counter:%03d", key) }

// counterValue returns a counter's digits, with the given byte for each that changes. The leading
// ones identify the key and fix the length, so a reply can be checked without knowing the count.
func counterValue(key int, changing byte) string {
	return fmt.Sprint(1000+key) + strings.Repeat(string(changing), 10)
}

func scriptExchange(key int) (request, reply []byte) {
	return encode("EVALSHA", incrScriptSHA, "1", counterName(key)), fmt.Appendf(nil, ":%s\r\n", counterValue(key, anyByte))
}

// rateLimitExchange returns the transaction of a typical rate limiter as one request. The counter
// must outlive the benchmark.
func rateLimitExchange(key int) (request, reply []byte) {
	request = slices.Concat(encode("MULTI"), encode("INCR", counterName(key)), encode("EXPIRE", counterName(key), "604800"), encode("EXEC"))
	return request, fmt.Appendf(nil, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:%s\r\n:1\r\n", counterValue(key, anyByte))
}

// counterSeeds returns the request and reply pairs that load the script and create the counters.
func counterSeeds(keys int) [][2][]byte {
	all := [][2][]byte{{encode("SCRIPT", "LOAD", incrScript), fmt.Appendf(nil, "$40\r\n%s\r\n", incrScriptSHA)}}
	for key := range keys {
		all = append(all, [2][]byte{encode("SET", counterName(key), counterValue(key, '0')), []byte("+OK\r\n")})
	}
	return all
}

// Clients log in as an ACL user, so that those of other classes need no password.
const (
	loginUser     = "app"
	loginPassword = "bench"
	loginDatabase = "1"
)

// loginKeyName returns a key that exists only in loginDatabase, so that a lost SELECT is detected.
func loginKeyName(key int) string { return fmt.Sprintf("bench:login:%03d", key) }

// loginExchange returns the request and reply for one of loginCommands.
func loginExchange(command string, size, key int) (request, reply []byte) {
	switch command {
	case "AUTH":
		return encode("AUTH", loginUser, loginPassword), []byte("+OK\r\n")
	case "SELECT":
		return encode("SELECT", loginDatabase), []byte("+OK\r\n")
	}
	_, reply = getExchange(size, key)
	return encode("GET", loginKeyName(key)), reply
}

// loginSeeds returns the request and reply pairs that create the user and its data.
func loginSeeds(size int) [][2][]byte {
	all := [][2][]byte{{encode("ACL", "SETUSER", loginUser, "on", ">"+loginPassword, "~*", "&*", "+@all"), []byte("+OK\r\n")}}
	for key := range keyCount(size) {
		request := slices.Concat(encode("SELECT", loginDatabase), encode("SET", loginKeyName(key), string(valueOf(size, key))), encode("SELECT", "0"))
		all = append(all, [2][]byte{request, []byte("+OK\r\n+OK\r\n+OK\r\n")})
	}
	return all
}
