package replication

import (
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"
)

// Epoch orders a master's replies and the queries for its offset. It is the number of queries that
// had been started when a reply arrived, so every later query covers that reply.
type Epoch uint64

// Slot is the hash of a key. Keys with the same Slot are treated as one.
type Slot uint16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// SlotOf returns the Slot of a key. It ignores the database, so MOVE and COPY need no special case.
func SlotOf(key []byte) Slot {
	// A CRC is linear, so without the multiplication similar keys would fill only some slots.
	return Slot(crc32.Checksum(key, castagnoli) * 0x9E3779B1 >> 16)
}

// Checkpoint is the result of a query for the master's offset.
type Checkpoint struct {
	Position
	At time.Time // when the master replied
}

// numCheckpoints is how many Checkpoints are kept. The oldest of them stands in for earlier ones.
const numCheckpoints = 4096

// KeyTable records when the master last answered a write to each key, and which position a
// replica needs in order to have the data of that time. It takes 0.5 MB, and is safe for concurrent
// use. The zero value is ready to use.
type KeyTable struct {
	epoch        atomic.Uint64
	anyWrite     mark // the last write to any key
	unknownWrite mark // the last write whose keys are unknown
	message      mark // the last message, which may announce any write
	slots        [1 << 16]mark

	publishMu   sync.Mutex
	newest      atomic.Uint64 // Epoch of the newest Checkpoint; 0 if there is none
	streamStart atomic.Uint64 // Epoch of the first Checkpoint with the replication ID of the newest
	checkpoints [numCheckpoints]atomic.Pointer[Checkpoint]
}

// mark is an Epoch that only grows.
type mark struct{ value atomic.Uint64 }

func (m *mark) load() Epoch { return Epoch(m.value.Load()) }

func (m *mark) raise(e Epoch) {
	for old := m.value.Load(); old < uint64(e) && !m.value.CompareAndSwap(old, uint64(e)); {
		old = m.value.Load()
	}
}

// Now returns the Epoch of the replies that have arrived so far.
func (t *KeyTable) Now() Epoch { return Epoch(t.epoch.Load()) }

// RecordWrite records the reply to a write. It must be called before the client gets the reply.
func (t *KeyTable) RecordWrite(key Slot) {
	now := t.Now()
	t.slots[key].raise(now)
	t.anyWrite.raise(now)
}

// RecordUnknownWrite is like RecordWrite, for a write that may have changed any key.
func (t *KeyTable) RecordUnknownWrite() {
	now := t.Now()
	t.unknownWrite.raise(now)
	t.anyWrite.raise(now)
}

// RecordMessage records a message for a client.
func (t *KeyTable) RecordMessage() { t.message.raise(t.Now()) }

// LastMessage returns when a client last got a message.
func (t *KeyTable) LastMessage() Epoch { return t.message.load() }

// Last returns when any of the keys was last written.
func (t *KeyTable) Last(keys []Slot) (write Epoch) {
	for _, key := range keys {
		write = max(write, t.slots[key].load(), t.unknownWrite.load())
	}
	return write
}

// LastWrite returns when any key was last written.
func (t *KeyTable) LastWrite() Epoch { return t.anyWrite.load() }

// BeginQuery must be called before a query for the master's offset is sent. Its result goes to
// Publish.
func (t *KeyTable) BeginQuery() Epoch { return Epoch(t.epoch.Add(1)) }

// Publish records the result of a query. It also applies to earlier queries that have none yet.
func (t *KeyTable) Publish(query Epoch, c Checkpoint) {
	t.publishMu.Lock()
	defer t.publishMu.Unlock()
	previous := t.newest.Load()
	if uint64(query) <= previous {
		return
	}
	newStream := previous > 0 && t.checkpoints[previous%numCheckpoints].Load().ID != c.ID
	for e := max(previous+1, oldestKept(uint64(query))); e <= uint64(query); e++ {
		t.checkpoints[e%numCheckpoints].Store(&c)
	}
	if newStream {
		t.streamStart.Store(previous + 1) // the new master may never reach the old positions
	}
	t.newest.Store(uint64(query))
}

// After returns the earliest Checkpoint that covers the replies of Epoch e, or nil if there is none
// yet. The caller must not modify it.
func (t *KeyTable) After(e Epoch) *Checkpoint {
	newest := t.newest.Load()
	if uint64(e) >= newest {
		return nil
	}
	return t.checkpoints[max(uint64(e)+1, t.streamStart.Load(), oldestKept(newest))%numCheckpoints].Load()
}

func oldestKept(newest uint64) uint64 { return max(newest, numCheckpoints) - numCheckpoints + 1 }
