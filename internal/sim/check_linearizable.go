//go:build sim

package sim

import (
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"holdfast/config"
)

// register is the model of one key. Its state is the write whose value it has, or nil.
var register = porcupine.Model{
	Init: func() any { return (*command)(nil) },
	Step: func(state, input, _ any) (bool, any) {
		cmd := input.(*command)
		if cmd.writes() {
			return true, cmd
		}
		return cmd.value == state, state
	},
}

// checkLinearizable checks that the keys that all clients use behave as on a single Redis. That
// holds for reads from the master, through any holdfast, as long as no write is lost.
func (w *world) checkLinearizable() {
	histories := map[string][]porcupine.Operation{}
	for _, cmd := range w.commands {
		if !strings.Contains(cmd.key, registerPrefix) || len(cmd.runs) == 0 {
			continue
		}
		c, run := cmd.client, cmd.runs[0]
		op := porcupine.Operation{Input: cmd, Call: int64(cmd.issuedAt), Return: int64(cmd.answeredAt)}
		switch {
		case cmd.writes() && (cmd.outcome != succeeded || run.state != cmd.state):
			op.Return = int64(run.at) // its client does not know; a fixed time keeps the search short
		case !cmd.writes() && (cmd.outcome != succeeded || c.replicaOnly() || c.listener.Reads != config.FromMaster):
			continue
		}
		key := cmd.key
		if cmd.writes() {
			key = keyIn(run.state.db, run.Args[1])                             // a confused client may have written to another database
			op.Call = max(op.Call, min(int64(cmd.firstSentAt), int64(run.at))) // many held writes would make the search exponential
		}
		histories[key] = append(histories[key], op)
	}
	for _, key := range slices.Sorted(maps.Keys(histories)) {
		w.result.Counts["operations checked for linearizability"] += len(histories[key])
		if !porcupine.CheckOperations(register, histories[key]) {
			w.violate("linearizability", "the %d reads and writes of %s are not linearizable", len(histories[key]), key)
		}
	}
}
