//go:build sim

package sim

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/suite"
)

var forceReplay = flag.Bool("force-replay", false, "run the tests of exact replay without the edited runtime, where they fail")

func requireReplayable(t *testing.T) {
	if !simnet.Replayable() && !*forceReplay {
		t.Skip("exact replay needs the runtime that make test builds")
	}
}

// races each record an order that Go leaves to chance.
var races = map[string]func(record func(any)){
	"select": func(record func(any)) {
		ready := make(chan struct{})
		close(ready)
		for range 40 {
			select {
			case <-ready:
				record("first")
			case <-ready:
				record("second")
			}
			time.Sleep(time.Millisecond)
		}
	},
	"map": func(record func(any)) {
		m := map[string]int{}
		for i := range 100 {
			m[fmt.Sprint(i)] = i
		}
		for _, i := range m {
			record(i)
		}
	},
	"map of pointers": func(record func(any)) {
		m := map[*int]bool{}
		for i := range 896 {
			m[&i] = true
		}
		for i := range m {
			record(*i)
		}
	},
	"contexts": func(record func(any)) {
		ctx, cancel := context.WithCancel(context.Background())
		for i := range 50 {
			context.AfterFunc(ctx, func() { record(i) })
		}
		cancel()
	},
	"timers": func(record func(any)) {
		for i := range 20 {
			time.AfterFunc(time.Millisecond, func() { record(i) })
		}
	},
	"math/rand": func(record func(any)) {
		for i := range 20 {
			go func() {
				time.Sleep(time.Duration(i))
				time.Sleep(rand.N(time.Second))
				record(i)
			}()
		}
	},
}

// runRace returns what the race records. It calls disturb before each record.
func runRace(t *testing.T, seed uint64, race func(func(any)), disturb func()) string {
	var mu sync.Mutex
	var order []any
	simnet.Run(t, simnet.Options{Seed: seed}, func(n *simnet.Net) {
		n.Go(func() {
			race(func(v any) {
				disturb()
				mu.Lock()
				defer mu.Unlock()
				order = append(order, v)
			})
		})
		n.Sleep(time.Minute)
	})
	return fmt.Sprint(order)
}

func TestSeedDecidesRaces(t *testing.T) {
	requireReplayable(t)
	unrelatedChoices := func() {
		for range map[int]int{1: rand.Int(), 2: rand.Int()} {
		}
	}
	for name, race := range races {
		orders := map[string]bool{}
		for seed := range uint64(10) {
			first := runRace(t, seed, race, func() {})
			if second := runRace(t, seed, race, unrelatedChoices); second != first {
				t.Errorf("%s, seed %d:\n%s, then\n%s", name, seed, first, second)
				break
			}
			orders[first] = true
		}
		if len(orders) < 5 {
			t.Errorf("%s: 10 seeds gave only %d orders", name, len(orders))
		}
	}
}

func TestLargeMapOfPointers(t *testing.T) {
	m := map[*int]int{}
	for i := range 5000 {
		m[&i] = i
	}
	for key := range m {
		if m[key] != *key {
			t.Fatalf("key %d has the value %d", *key, m[key])
		}
		delete(m, key)
	}
	if len(m) != 0 {
		t.Errorf("%d keys are left", len(m))
	}
}

// Hash keys and addresses differ only between processes.
func TestRacesAreEqualInAnotherProcess(t *testing.T) {
	const childEnv = "HOLDFAST_TEST_PRINT_RACES"
	requireReplayable(t)
	orders := map[string]string{}
	for name, race := range races {
		orders[name] = runRace(t, 1, race, func() {})
	}
	if os.Getenv(childEnv) != "" {
		fmt.Println(orders)
		return
	}
	t.Setenv(childEnv, "1")
	out, err := exec.Command(thisSimulator(t).Binary, "-force-replay", "-test.run=^"+t.Name()+"$").Output()
	if err != nil || !strings.Contains(string(out), fmt.Sprint(orders)) {
		t.Errorf("got\n%v\nbut in another process (error: %v)\n%s", orders, err, out)
	}
}

//lint:ignore U1000 it keeps allocations from being optimized away
var garbage string

func TestRealTimeDoesNotReorderGoroutines(t *testing.T) {
	requireReplayable(t)
	race := func(record func(any)) {
		for i := range 4 {
			go func() {
				for range 2 {
					record(i)
				}
				for range 50 {
					runtime.Gosched()
					go record(-i)
				}
			}()
		}
	}
	want := runRace(t, 1, race, func() {})
	for name, slow := range map[string]func(){
		"computing and allocating": func() {
			for range 20000 {
				garbage = strings.ToUpper(strings.Repeat("x", 500))
			}
		},
		"system calls": func() {
			for range 10000 {
				os.Stat(".")
			}
		},
	} {
		var mu sync.Mutex
		calls := 0
		got := runRace(t, 1, race, func() {
			mu.Lock()
			calls++
			early := calls <= 4
			mu.Unlock()
			if early {
				slow()
			}
		})
		if got != want {
			t.Errorf("%s changed the order from\n%s to\n%s", name, want, got)
		}
	}
}

// Each seed runs here after other seeds, and as the first seed of another process.
func TestSeedsReplayExactly(t *testing.T) {
	suite.Slow(t)
	requireReplayable(t)
	for seed := uint64(1); seed <= 6; seed++ {
		var here, there strings.Builder
		untraced, traced := Run(t, seed, nil), Run(t, seed, &here)
		if !reflect.DeepEqual(untraced, traced) {
			t.Errorf("tracing changed the result from\n%+v to\n%+v", untraced, traced)
		}
		other := thisSimulator(t).Trace(t.Context(), seed, &there)
		if here.Len() == 0 || !reflect.DeepEqual(other.Counts, traced.Counts) {
			t.Errorf("seed %d: %d bytes of trace and %+v, but in another process %+v", seed, here.Len(), traced, other)
		}
		a, b := strings.Split(here.String()+"(end)", "\n"), strings.Split(there.String()+"(end)", "\n")
		for i := range min(len(a), len(b)) {
			if a[i] != b[i] {
				t.Errorf("seed %d: line %d of the trace is\n%s\nbut in another process\n%s", seed, i+1, a[i], b[i])
				break
			}
		}
	}
}
