package command

import (
	"encoding/binary"
	"strings"
)

// Nearly all commands are Plain, have short names and can share a connection regardless of their
// arguments. The fast path index finds them more cheaply than a map.

// FastPathRoute returns the Route for an all-uppercase or all-lowercase command name, or nil if the
// name is not in the fast path index. The caller must not modify the Route.
func (t *Table) FastPathRoute(name []byte) *Route {
	a, b := packName(name)
	for i := homeSlot(a, b); ; i = (i + 1) % slotCount {
		switch s := &t.fastPath.slots[i]; {
		case s.size == 0:
			return nil
		case s.a == a && s.b == b && s.size == len(name):
			return &s.Route
		}
	}
}

// fastPathIndex is a hash table with linear probing.
type fastPathIndex struct {
	slots [slotCount]struct {
		a, b uint64 // the packed name; see packName
		size int
		Route
	}
	used int
}

const (
	slotCount = 1 << slotBits // four times the number of Redis commands
	slotBits  = 11
)

func homeSlot(a, b uint64) uint64 { return (a ^ b*31) * 0x9E3779B97F4A7C15 >> (64 - slotBits) }

// add inserts name in lower and upper case. Names in mixed case, and names that do not fit, are
// only found through Table.routes.
func (x *fastPathIndex) add(name string, r Route) {
	if len(name) == 0 || len(name) > 16 || x.used > slotCount*3/4 {
		return
	}
	for _, name := range []string{strings.ToLower(name), strings.ToUpper(name)} {
		x.used++
		a, b := packName([]byte(name))
		i := homeSlot(a, b)
		for x.slots[i].size != 0 {
			i = (i + 1) % slotCount
		}
		s := &x.slots[i]
		s.a, s.b, s.size, s.Route = a, b, len(name), r
	}
}

// packName packs a name of at most 16 bytes into two integers. Together with the length they
// identify the name.
func packName(name []byte) (a, b uint64) {
	switch n := len(name); {
	case n >= 8:
		return binary.LittleEndian.Uint64(name), binary.LittleEndian.Uint64(name[n-8:])
	case n >= 4:
		return uint64(binary.LittleEndian.Uint32(name)), uint64(binary.LittleEndian.Uint32(name[n-4:]))
	case n > 0:
		return uint64(name[0]) | uint64(name[n/2])<<8 | uint64(name[n-1])<<16, 0
	}
	return 0, 0
}
