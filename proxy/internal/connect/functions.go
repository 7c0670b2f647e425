package connect

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
)

// FunctionList knows which of the master's functions a replica may run. Any client of the master can
// replace a library, so the list is fetched again and again while functions are called. The zero
// value is ready to use, and it is safe for concurrent use.
type FunctionList struct {
	mu          sync.Mutex
	portable    map[string]function  // by lower-case name
	refusedAt   map[string]time.Time // by user
	fetchedAt   time.Time            // when the fetch of portable began
	ownFailedAt time.Time            // when a fetch with holdfast's own login last failed
	nextFetch   time.Time
	fetching    bool
	changed     bool // a library was loaded during the fetch
}

type function struct{ loopFree bool }

const (
	functionFetchInterval = time.Second
	maxFunctionListAge    = 2 * time.Second
	functionRetryInterval = 10 * time.Second // after a refusal, each of which is in the ACL LOG
)

// Check reports whether a replica may run a function, and whether the caller must now call
// FetchFunctions as user. Without a master, the last list applies.
func (f *FunctionList) Check(name []byte, user string, now time.Time, hasMaster bool) (portable, fetch bool) {
	lower := command.Lower(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	if fetch = hasMaster && !f.fetching && !now.Before(f.nextFetch) && now.Sub(f.refusedAt[user]) >= functionRetryInterval; fetch {
		f.fetching, f.changed = true, false
	}
	_, portable = f.portable[lower]
	return portable && (!hasMaster || now.Sub(f.fetchedAt) < maxFunctionListAge), fetch
}

// IsLoopFree reports whether a function's library is known to have no loop or slow command.
func (f *FunctionList) IsLoopFree(name []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.portable[command.Lower(name)].loopFree
}

// LoadsFunctions reports whether cmd can add or replace a library.
func LoadsFunctions(cmd []byte) bool {
	if !command.Is(resp.Name(cmd), "function") {
		return false
	}
	args := resp.Args(nil, cmd)
	return len(args) > 1 && (command.Is(args[1], "load") || command.Is(args[1], "restore"))
}

// forget discards the list, and the result of a fetch in progress.
func (f *FunctionList) forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.portable, f.changed = nil, true
}

// FetchFunctions fetches the server's FunctionList on a new connection. Like Open, it blocks.
func FetchFunctions(ctx context.Context, spec Spec, user string) {
	startedAt := time.Now()
	var portable map[string]function
	refused := false
	list := func(h *handshake) error {
		reply, err := h.Do("FUNCTION", "LIST", "WITHCODE")
		if err == nil {
			portable = portableFunctions(spec.Server.Table(), reply)
		} else if ctx.Err() == nil {
			refused = true
		}
		return err
	}
	f := &spec.Server.Functions
	if spec.hasOtherLogin() && f.triesOwnLogin(startedAt) && spec.asHoldfast(ctx, list) != nil && ctx.Err() == nil {
		f.recordOwnFailure(startedAt)
	}
	if portable == nil {
		h := handshake{Spec: spec}
		refused, h.query = false, func() error { return list(&h) }
		if h.open(ctx) == nil {
			sys.Close(h.result.FD)
		}
	}
	f.finishFetch(user, startedAt, portable, refused)
}

func (f *FunctionList) triesOwnLogin(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return now.Sub(f.ownFailedAt) >= functionRetryInterval
}

func (f *FunctionList) recordOwnFailure(at time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ownFailedAt = at
}

func (f *FunctionList) finishFetch(user string, startedAt time.Time, portable map[string]function, refused bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fetching = false
	if refused { // another user may have the right
		if f.refusedAt == nil {
			f.refusedAt = map[string]time.Time{}
		}
		maps.DeleteFunc(f.refusedAt, func(_ string, at time.Time) bool { return startedAt.Sub(at) >= functionRetryInterval })
		f.refusedAt[user] = startedAt
		return
	}
	f.nextFetch = startedAt.Add(functionFetchInterval)
	if portable != nil && !f.changed {
		f.portable, f.fetchedAt = portable, startedAt
	}
}

// portableFunctions parses the reply to FUNCTION LIST WITHCODE. A function can call any code of its
// library.
func portableFunctions(table *command.Table, reply []byte) map[string]function {
	portable := map[string]function{}
	for library := range resp.Elements(reply) {
		engine, _ := resp.String(mapValue(library, "engine"))
		code, _ := resp.String(mapValue(library, "library_code"))
		if !command.Is(engine, "lua") || len(code) == 0 || !IsPortableCode(table, string(code)) {
			continue
		}
		loopFree := IsLoopFree(string(code))
		for entry := range resp.Elements(mapValue(library, "functions")) {
			name, _ := resp.String(mapValue(entry, "name"))
			for flag := range resp.Elements(mapValue(entry, "flags")) {
				if text, _ := resp.String(flag); string(text) == "no-writes" {
					portable[command.Lower(name)] = function{loopFree}
				}
			}
		}
	}
	return portable
}

// mapValue returns the value of a key in a map reply, or nil.
func mapValue(reply []byte, key string) []byte {
	for pair := range slices.Chunk(slices.Collect(resp.Elements(reply)), 2) {
		if name, _ := resp.String(pair[0]); string(name) == key && len(pair) == 2 {
			return pair[1]
		}
	}
	return nil
}
