//go:build sim

package sim

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"holdfast/config"
)

// These totals show that the seeds reach the cases that matter.
const (
	countStrongReads    = "strong replica reads checked for linearizability"
	countConfirmedReads = "confirmed replica reads checked for linearizability"
	countCrashes        = "failovers after a crash checked for linearizability"
	countDroppedWrites  = "unconfirmed writes lost in linearizable histories"
)

// access is a write of one key, or a read that has returned the value of write, which may be nil.
type access struct {
	write  *command
	isRead bool
}

// register is the model of one key. Its state is the write whose value it has, or nil.
var register = porcupine.Model{
	Init: func() any { return (*command)(nil) },
	Step: func(state, input, _ any) (bool, any) {
		a := input.(access)
		return !a.isRead || a.write == state, a.write
	},
}

// checkLinearizable checks that the keys that all clients use behave as on a single Redis, for strong
// reads and those from the master, through any holdfast. It covers the writes that the last master has;
// checkLosses judges the others.
func (w *world) checkLinearizable() {
	histories := map[string][]porcupine.Operation{}
	for _, cmd := range w.commands {
		for i, key := range cmd.keys {
			if !strings.Contains(key, registerPrefix) || len(cmd.runs) == 0 {
				continue
			}
			run := cmd.runs[0]
			op := porcupine.Operation{Input: access{write: cmd}, Call: w.historyTime(cmd.issuedAt, 0), Return: w.historyTime(cmd.answeredAt, w.executions)}
			switch {
			case !cmd.writes():
				if !w.isLinearizableRead(cmd, i) {
					continue
				}
				op.Input = access{cmd.values[i], true}
			case run.Entry == nil:
				continue
			case !w.master().Has(run.Entry):
				if cmd.outcome != succeeded {
					w.count(countDroppedWrites)
				}
				continue
			default:
				_, name, _ := strings.Cut(key, "/")
				key = keyIn(run.state.db, name)               // a confused client may have written to another database
				op.Call = w.historyTime(run.at, run.sequence) // stricter than its client's view, in which many waiting writes make the search exponential
				if cmd.outcome != succeeded || run.state != cmd.state {
					op.Return = op.Call // its client does not know; a fixed time keeps the search short
				}
			}
			histories[key] = append(histories[key], op)
		}
	}
	if w.losesNothing {
		w.result.Counts[countCrashes] += w.result.Counts["failovers after a crash"]
	}
	for _, key := range slices.Sorted(maps.Keys(histories)) {
		w.result.Counts["operations checked for linearizability"] += len(histories[key])
		if !porcupine.CheckOperations(register, histories[key]) {
			w.violate("linearizability", "the %d reads and writes of %s are not linearizable", len(histories[key]), key)
		}
	}
}

// isLinearizableRead reports whether the result of a read for its key number i must fit into the history.
func (w *world) isLinearizableRead(read *command, i int) bool {
	c := read.client
	if read.values == nil || c.replicaOnly() || c.listener.Reads != config.FromMaster && !c.strong() {
		return false
	}
	if value := read.values[i]; value != nil && !w.master().Has(value.runs[0].Entry) {
		w.exempt("master-lacks-data", read)
		return false
	}
	for _, write := range slices.Backward(w.writes[read.keys[i]]) {
		if run := write.runs[0]; run.at <= read.issuedAt && w.master().Has(run.Entry) {
			if !isOlder(read.values[i], write) {
				break
			}
			if v := w.judgeOutdatedMaster(read, run); v != violation {
				w.report(v, "linearizability", "%v returns data from before %v", read, write)
				return false
			}
			break
		}
	}
	if read.onReplica && read.confirmedByAll() {
		w.count(countConfirmedReads)
	} else if read.onReplica && c.strong() {
		w.count(countStrongReads)
	}
	return true
}

// historyTime orders the executions of one instant by their sequence.
func (w *world) historyTime(at time.Duration, sequence int) int64 {
	return int64(at)*int64(w.executions+1) + int64(sequence)
}
