package redismodel

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

func (c *Conn) get(args []string) string {
	switch v, exists := c.node.lookup(c.key(args[1])); {
	case !exists:
		return c.null()
	case v.list != nil:
		return errWrongType
	default:
		return bulk(v.text)
	}
}

func (c *Conn) mget(args []string) string {
	values := make([]string, len(args)-1)
	for i := range values {
		if values[i] = c.get(args[i:]); values[i] == errWrongType {
			values[i] = c.null()
		}
	}
	return array(values...)
}

func (c *Conn) set(args []string) string {
	var nx, xx, get bool
	for _, option := range args[3:] {
		switch option = strings.ToLower(option); {
		case option == "nx" && !xx:
			nx = true
		case option == "xx" && !nx:
			xx = true
		case option == "get":
			get = true
		default:
			return errSyntax
		}
	}
	_, exists := c.node.lookup(c.key(args[1]))
	skip := nx && exists || xx && !exists
	reply := choose(skip, c.null(), replyOK)
	if get {
		reply = c.get(args)
	}
	if !skip && reply != errWrongType {
		c.change(opSet, args[1], args[2])
		c.replicate(args...)
	}
	return reply
}

func (c *Conn) mset(args []string) string {
	if len(args)%2 == 0 {
		return wrongArity("mset")
	}
	for pair := range slices.Chunk(args[1:], 2) {
		c.change(opSet, pair[0], pair[1])
	}
	c.replicate(args...)
	return replyOK
}

func (c *Conn) del(args []string) string {
	count := 0
	for _, name := range args[1:] {
		if _, exists := c.node.lookup(c.key(name)); exists {
			c.change(opDelete, name, "")
			count++
		}
	}
	if count > 0 {
		c.replicate(args...)
	}
	return integer(count)
}

func (c *Conn) getdel(args []string) string {
	reply := c.get(args)
	if reply != errWrongType {
		c.del([]string{"DEL", args[1]})
	}
	return reply
}

func (c *Conn) incr(args []string) string {
	v, exists := c.node.lookup(c.key(args[1]))
	number, ok := parseInt(choose(exists, v.text, "0"))
	switch {
	case v.list != nil:
		return errWrongType
	case !ok:
		return errNotInteger
	case number == math.MaxInt64:
		return failure("increment or decrement would overflow")
	}
	c.change(opSet, args[1], strconv.FormatInt(number+1, 10))
	c.replicate(args...)
	return integer(number + 1)
}

// list returns a list, which is empty if the key does not exist. ok is false for a string.
func (c *Conn) list(name string) (list []string, ok bool) {
	v, exists := c.node.lookup(c.key(name))
	return v.list, !exists || v.list != nil
}

func (c *Conn) rpush(args []string) string {
	list, ok := c.list(args[1])
	if !ok {
		return errWrongType
	}
	if list == nil {
		c.node.newLists = append(c.node.newLists, c.key(args[1]))
	}
	for _, element := range args[2:] {
		c.change(opPush, args[1], element)
	}
	c.replicate(args...)
	return integer(len(list) + len(args[2:]))
}

func (c *Conn) lpop(args []string) string {
	switch list, ok := c.list(args[1]); {
	case len(args) > 2:
		return failure("redismodel has only LPOP without a count")
	case !ok:
		return errWrongType
	case list == nil:
		return c.null()
	}
	return bulk(c.pop(args[1]))
}

// pop removes the first element of a list that exists.
func (c *Conn) pop(name string) string {
	list, _ := c.list(name)
	c.change(opPop, name, "")
	c.replicate("LPOP", name)
	return list[0]
}

func (c *Conn) llen(args []string) string {
	list, ok := c.list(args[1])
	return choose(ok, integer(len(list)), errWrongType)
}

func (c *Conn) lrange(args []string) string {
	first, okFirst := parseInt(args[2])
	last, okLast := parseInt(args[3])
	list, ok := c.list(args[1])
	switch {
	case !okFirst || !okLast:
		return errNotInteger
	case !ok:
		return errWrongType
	}
	size := int64(len(list))
	first = max(choose(first < 0, first+size, first), 0)
	last = min(choose(last < 0, last+size, last), size-1)
	if first > last {
		return array()
	}
	return bulks(list[first : last+1]...)
}

func (c *Conn) dbsize([]string) string { return integer(len(c.node.dbs[c.DB])) }

// scanBuckets is the fixed size of the hash table that SCAN walks. A cursor is the index of a
// bucket, and its higher bits are ignored, as in Redis.
const scanBuckets = 256

// bucket depends on the process, so a cursor from another one skips or repeats keys.
func (p *process) bucket(name string) int {
	h := p.scanSeed
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * 0x9e3779b97f4a7c15
		h ^= h >> 32
	}
	return int(h % scanBuckets)
}

func (c *Conn) scan(args []string) string {
	cursor, err := strconv.ParseUint(args[1], 10, 64)
	if err != nil {
		return failure("invalid cursor")
	}
	count, pattern := int64(10), "*"
	for option := range slices.Chunk(args[2:], 2) {
		switch name := strings.ToLower(option[0]); {
		case len(option) == 2 && name == "match":
			pattern = option[1]
		case len(option) == 2 && name == "count":
			var ok bool
			if count, ok = parseInt(option[1]); !ok || count < 1 {
				return choose(ok, errSyntax, errNotInteger)
			}
		default:
			return errSyntax
		}
	}
	n, first := c.node, int(cursor%scanBuckets)
	var sizes [scanBuckets]int64
	for name := range n.dbs[c.DB] {
		sizes[n.bucket(name)]++
	}
	end := first
	for ; end < scanBuckets && (count > 0 || sizes[end] == 0); end++ {
		count -= sizes[end]
	}
	var names []string
	for name := range n.dbs[c.DB] {
		if b := n.bucket(name); b >= first && b < end && matches(pattern, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return array(bulk(strconv.Itoa(end%scanBuckets)), bulks(names...))
}
