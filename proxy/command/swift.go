package command

import (
	"encoding/binary"
	"strings"
)

// Nearly all commands are plain, may share a connection whatever their arguments are, and have
// short names. This index finds them at less cost than a map.

// Swift returns the Route of such a command by its name, in upper or in lower case; nil for
// others. The Route must not be changed.
func (t *Table) Swift(name []byte) *Route {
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
		a, b uint64 // the name, with its size
		size int
		Route
	}
	used int
}

const (
	slotCount = 1 << slotBits // four times as many as Redis has commands
	slotBits  = 11
)

func homeSlot(a, b uint64) uint64 { return (a ^ b*31) * 0x9E3779B97F4A7C15 >> (64 - slotBits) }

// add enters a name as clients write it. Names in mixed case, and those for which there is no
// room, are found in the map.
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

// packName returns a name of at most 16 bytes as two numbers. Together with the size they are
// unique.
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
