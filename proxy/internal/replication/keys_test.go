package replication

import (
	"fmt"
	"testing"
)

func TestCheckpointCoversOnlyEarlierReplies(t *testing.T) {
	var table KeyTable
	publish := func(query Epoch, id uint64, offset int64) {
		table.Publish(query, Checkpoint{Position: Position{id, offset}})
	}
	expect := func(key Slot, want Position) {
		t.Helper()
		written := table.Last([]Slot{key})
		var got Position
		if c := table.After(written); c != nil {
			got = c.Position
		}
		if got != want {
			t.Fatalf("key %d requires %v, want %v", key, got, want)
		}
	}
	expect(1, Position{})
	first := table.BeginQuery()
	table.RecordWrite(2) // while the query is in flight
	publish(first, 7, 100)
	expect(1, Position{7, 100})
	expect(2, Position{})

	slow, fast := table.BeginQuery(), table.BeginQuery()
	publish(fast, 7, 300)
	publish(slow, 7, 200)
	expect(1, Position{7, 100})
	expect(2, Position{7, 300})

	table.RecordUnknownWrite()
	expect(1, Position{})
	publish(table.BeginQuery(), 7, 400)
	expect(1, Position{7, 400})

	publish(table.BeginQuery(), 8, 350) // a new master, which lacks some writes
	expect(1, Position{8, 350})

	for i := range int64(2 * numCheckpoints) {
		publish(table.BeginQuery(), 8, 1000+i)
	}
	expect(1, Position{8, 1000 + numCheckpoints})
}

func TestSimilarKeysGetDifferentSlots(t *testing.T) {
	for _, format := range []string{"key:%012d", "%d", "user:%d:session"} {
		used := map[Slot]bool{}
		for i := range 100_000 {
			used[SlotOf(fmt.Appendf(nil, format, i))] = true
		}
		if len(used) < 49_000 { // a random hash uses 51,300
			t.Errorf("100,000 keys like %q use %d slots, want at least 49,000", format, len(used))
		}
	}
}
