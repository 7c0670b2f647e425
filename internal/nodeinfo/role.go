package nodeinfo

import (
	"iter"
	"net"
	"strconv"

	"holdfast/resp"
)

// MasterRole is a master's reply to ROLE. It refers to the bytes of that reply.
type MasterRole struct {
	Offset int64
	links  []byte
}

// ReadMasterRole parses a reply to ROLE without allocating. ok is false unless a master sent it.
func ReadMasterRole(reply []byte) (role MasterRole, ok bool) {
	fields := firstThree(reply)
	offset, ok := resp.Int(fields[1])
	if name, _ := resp.String(fields[0]); string(name) != "master" || !ok || fields[2] == nil {
		return MasterRole{}, false
	}
	return MasterRole{offset, fields[2]}, true
}

// Links returns the replicas that are online.
func (r MasterRole) Links() iter.Seq[Link] {
	return func(yield func(Link) bool) {
		for replica := range resp.Elements(r.links) {
			fields := firstThree(replica)
			host, _ := resp.String(fields[0])
			port, _ := resp.String(fields[1])
			number, _ := resp.String(fields[2])
			offset, _ := strconv.ParseInt(string(number), 10, 64)
			if !yield(Link{Name: net.JoinHostPort(string(host), string(port)), Offset: offset}) {
				return
			}
		}
	}
}

// firstThree returns the first three elements of an array. Missing ones are nil.
func firstThree(array []byte) (elements [3][]byte) {
	n := 0
	for e := range resp.Elements(array) {
		elements[n] = e
		if n++; n == len(elements) {
			break
		}
	}
	return elements
}
