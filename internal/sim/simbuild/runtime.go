package simbuild

// runtimeEdits remove what a synctest bubble leaves to chance. They rely on simnet.Run, which sets
// the seed, one P and no garbage collection.
//
// Each random choice is a function of the seed and the simulated time, not the next value of a
// stream, so that an additional map or select does not shift the other choices. Therefore the same
// select, or math/rand's global source, repeats its choice until the simulated time advances.
var runtimeEdits = []Edit{
	// math/rand's global source, and where the iteration over a map starts.
	{"runtime/rand.go", "func rand() uint64 {\n", `func rand() uint64 {
	if b := getg().bubble; b != nil {
		return simulationRand(b.now, 0)
	}
`},
	{"runtime/rand.go", "func maps_rand() uint64 {\n", `func maps_rand() uint64 {
	if getg().bubble == nil {
		return 0
	}
`},
	{"runtime/rand.go", "var readRandomFailed bool\n", `var readRandomFailed bool

//go:linkname simulationSeed holdfast/internal/sim/simnet.runtimeSeed
var simulationSeed uint64

//go:nosplit
func simulationRand(now int64, choice int) uint64 {
	x := simulationSeed*0x9e3779b97f4a7c15 + uint64(now)*0xd1342543de82ef95 + uint64(choice)*0xa0761d6478bd642f
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
`},

	// The order of a select's cases.
	{"runtime/select.go", "j := cheaprandn(uint32(norder + 1))\n", `j := cheaprandn(uint32(norder + 1))
		if b := getg().bubble; b != nil {
			j = uint32(simulationRand(b.now, norder) % uint64(norder+1))
		}
`},

	// The order of timers for the same instant.
	{"runtime/time.go", "t.rand = cheaprand()\n", `others := 0
			for _, other := range ts.heap {
				if other.when == t.when {
					others++
				}
			}
			t.rand = uint32(simulationRand(t.when, ^others))
`},

	// Hashes are the same in every process. Addresses are not, and package context, for one, cancels
	// children in the order of a map of them. So pointers, channels and interfaces all start in the
	// first group of a table. That fixes their order up to 896 keys; a larger map has several tables.
	{"runtime/alg.go", "bootstrapRand()", "(uint64(i+1) * 0x9e3779b97f4a7c15)"},
	{"internal/runtime/maps/map.go", "m.seed = uintptr(rand())", "m.seed = 1"},
	{"internal/runtime/maps/map.go", "typ.Hasher(", "hashKey(typ, "},
	{"internal/runtime/maps/table.go", "typ.Hasher(", "hashKey(typ, "},
	{"internal/runtime/maps/runtime.go", "typ.Hasher(", "hashKey(typ, "},
	{"internal/runtime/maps/runtime_fast32.go", "typ.Hasher(", "hashKey(typ, "},
	{"internal/runtime/maps/runtime_fast64.go", "typ.Hasher(", "hashKey(typ, "},
	{"internal/runtime/maps/runtime.go", "func rand() uint64\n", `func rand() uint64

func hashKey(typ *abi.MapType, key unsafe.Pointer, seed uintptr) uintptr {
	hash := typ.Hasher(key, seed)
	if kind := typ.Key.Kind(); kind == abi.Pointer || kind == abi.Chan || kind == abi.Interface {
		hash &^= (maxTableCapacity/abi.MapGroupSlots - 1) << 7
	}
	return hash
}
`},

	// A goroutine in a bubble runs until it blocks, and keeps its P during a system call.
	{"runtime/preempt.go", "return mp.locks == 0 && ", "return (mp.curg == nil || mp.curg.bubble == nil) && mp.locks == 0 && "},
	{"runtime/proc.go", "syst := int64(pp.syscalltick); ", "syst := int64(pp.syscalltick); thread.gp.bubble != nil || "},

	// Other goroutines do not displace it from runnext, and earlier seeds do not decide when the
	// global run queue has its turn.
	{"runtime/proc.go", "if !haveSysmon && next {", "if gp.bubble == nil {"},
	{"runtime/proc.go", "if pp.schedtick%61 == 0 && ", "if false && "},

	// A mutex changes its order of waiters after one of them has waited for 1 ms.
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {\n", `func internal_sync_nanotime() int64 {
	if b := getg().bubble; b != nil {
		return b.now
	}
`},
}
