package linearizability

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"holdfast/internal/testkit/respclient"
	"holdfast/internal/testkit/rig"
)

// operation is an APPEND of a unique text, or a read of the whole string. Unlike with SET, a later
// write cannot hide a lost one.
type operation struct {
	key      string
	appended string // empty for a read
	length   int    // the reply to APPEND; 0 if it is uncertain
	value    string // the reply to a read
}

// model is a Redis string.
var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		if op.appended == "" {
			return op.value == state, state
		}
		next := state.(string) + op.appended
		return op.length == 0 || op.length == len(next), next
	},
}

// numKeys is small, so that clients often use the same key at once.
const numKeys = 4

func (w *workload) key(n int) string { return fmt.Sprint(w.name, ":", n) }

// client sends one command at a time.
type client struct {
	addr     string
	writes   bool
	answered atomic.Int64
	history  []porcupine.Operation
}

// workload is a set of clients that share keys.
type workload struct {
	name    string
	clients []*client
	start   time.Time
	serial  atomic.Int64
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// startWorkload starts a writer and two readers for each address. They are separate clients, so
// that reads continue while writes wait for replicas.
func startWorkload(t *testing.T, name string, addrs []string) *workload {
	ctx, cancel := context.WithCancel(t.Context())
	w := &workload{name: name, start: time.Now(), cancel: cancel}
	for _, addr := range addrs {
		for _, writes := range []bool{true, false, false} {
			c := &client{addr: addr, writes: writes}
			w.clients = append(w.clients, c)
			w.running.Go(func() {
				// A failover closes no client.
				if err := w.run(ctx, c); err != nil {
					t.Errorf("%s: client of %s: %v", name, addr, err)
				}
			})
		}
	}
	t.Cleanup(w.stop)
	return w
}

func (w *workload) stop() {
	w.cancel()
	w.running.Wait()
}

func (w *workload) run(ctx context.Context, c *client) error {
	conn, err := respclient.Dial(c.addr, 2*rig.Timeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	// Writers pause for longer, so that at times the replicas have caught up.
	maxPause := 20 * time.Millisecond
	if c.writes {
		maxPause = 200 * time.Millisecond
	}
	for rig.Sleep(ctx, rand.N(maxPause)) == nil {
		op := operation{key: w.key(rand.N(numKeys))}
		// holdfast may route fast and slow commands differently.
		args := [][]string{{"GET", op.key}, {"GETRANGE", op.key, "0", "-1"}}[rand.N(2)]
		if c.writes {
			op.appended = fmt.Sprint(w.serial.Add(1), " ")
			args = []string{"APPEND", op.key, op.appended}
		}
		called := time.Since(w.start)
		reply, err := conn.Do(args...)
		returned := time.Since(w.start)
		code, _, _ := strings.Cut(reply.Text, " ")
		switch {
		case err != nil:
			return err
		case !reply.IsError():
			if op.value = reply.Text; c.writes {
				op.length = int(reply.Int())
			}
			c.answered.Add(1)
		case code != "UNCERTAIN" && code != "MASTERDOWN" && code != "NOREPLICAS":
			return fmt.Errorf("%v: %v", args, reply)
		case c.writes && code == "UNCERTAIN":
			returned = math.MaxInt64 // it may take effect at any time, or never
		default:
			continue // a write that was not executed, or a read without a result
		}
		c.history = append(c.history, porcupine.Operation{Input: op, Call: int64(called), Return: int64(returned)})
	}
	return nil
}

// awaitReplies waits until each reader and each writer has had that many more successful replies.
func (w *workload) awaitReplies(t *testing.T, reads, writes int64) {
	t.Helper()
	goals := make([]int64, len(w.clients))
	for i, c := range w.clients {
		goals[i] = c.answered.Load() + map[bool]int64{false: reads, true: writes}[c.writes]
	}
	await(t, func() error {
		for i, c := range w.clients {
			if missing := goals[i] - c.answered.Load(); missing > 0 {
				return fmt.Errorf("%s: a client of %s (writes: %v) lacks %d replies", w.name, c.addr, c.writes, missing)
			}
		}
		return nil
	})
}

// check stops the clients and describes each key whose history is not linearizable. A search
// that does not finish fails the test.
func (w *workload) check(t *testing.T) (illegal []string) {
	t.Helper()
	w.stop()
	histories := map[string][]porcupine.Operation{}
	var total, uncertain int
	for id, c := range w.clients {
		for _, op := range c.history {
			key := op.Input.(operation).key
			op.ClientId = id
			histories[key] = append(histories[key], op)
			if total++; op.Return == math.MaxInt64 {
				uncertain++
			}
		}
	}
	start := time.Now()
	for key, history := range histories {
		history = withoutUnseenWrites(append(history, w.readLast(t, key)))
		switch result, info := porcupine.CheckOperationsVerbose(model, history, rig.Timeout); result {
		case porcupine.Illegal:
			illegal = append(illegal, key+":\n"+w.explain(history, info))
		case porcupine.Unknown:
			t.Errorf("the check of the %d operations on %s did not finish", len(history), key)
		}
	}
	t.Logf("%s: %d operations, %d of them uncertain; %d of %d keys are not linearizable; checked in %v",
		w.name, total, uncertain, len(illegal), len(histories), time.Since(start).Round(time.Millisecond))
	return illegal
}

// readLast reads a key after the clients have stopped.
func (w *workload) readLast(t *testing.T, key string) (op porcupine.Operation) {
	t.Helper()
	conn, err := respclient.Dial(w.clients[0].addr, rig.Timeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	await(t, func() error {
		called := time.Since(w.start)
		reply, err := conn.Do("GET", key)
		if err != nil || reply.IsError() {
			return fmt.Errorf("GET %s: %v, %v", key, reply, err)
		}
		op = porcupine.Operation{Input: operation{key: key, value: reply.Text}, Call: int64(called), Return: int64(time.Since(w.start))}
		return nil
	})
	return op
}

// withoutUnseenWrites removes the uncertain writes that no read has returned. The history ends with
// a read, so a legal order can only have them at its end, where they change nothing. The search
// would try each order of them at each step.
func withoutUnseenWrites(history []porcupine.Operation) []porcupine.Operation {
	return slices.DeleteFunc(slices.Clone(history), func(write porcupine.Operation) bool {
		return write.Return == math.MaxInt64 && !slices.ContainsFunc(history, func(read porcupine.Operation) bool {
			return strings.Contains(" "+read.Input.(operation).value, " "+write.Input.(operation).appended)
		})
	})
}

// explain lists the operations around the first one that the longest legal order lacks.
func (w *workload) explain(history []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	first := int64(math.MaxInt64)
	for i, op := range history {
		if !slices.Contains(longest, i) {
			first = min(first, op.Return)
		}
	}
	history = slices.SortedFunc(slices.Values(history), func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	end := len(history)
	for end > 0 && history[end-1].Call > first {
		end--
	}
	var text strings.Builder
	for _, op := range history[max(0, end-40):end] {
		in, returned := op.Input.(operation), time.Duration(op.Return).String()
		if op.Return == math.MaxInt64 {
			returned = "uncertain"
		}
		what := fmt.Sprintf("APPEND %q: %d", in.appended, in.length)
		if in.appended == "" {
			what = fmt.Sprintf("read: %d bytes, ending in %q", len(in.value), in.value[max(0, len(in.value)-12):])
		}
		fmt.Fprintf(&text, "%v to %s, through %s: %s\n", time.Duration(op.Call), returned, w.clients[op.ClientId].addr, what)
	}
	return text.String()
}

func await(t *testing.T, check func() error) {
	t.Helper()
	if err := rig.Poll(t.Context(), 10*time.Millisecond, check); err != nil {
		t.Fatal(err)
	}
}
