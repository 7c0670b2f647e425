package connect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/resp"
)

const (
	// scriptBatchBytes limits the scripts that are written together. It is below the lowest
	// proto-max-bulk-len and client-query-buffer-limit that a node can have.
	scriptBatchBytes = 512 << 10
	// scriptTimePerByte is the additional time that a node gets to compile scripts: 1 s per 2 MB.
	scriptTimePerByte = 500 * time.Nanosecond
)

// loadScripts loads the cached scripts into the node. denied reports whether the user lacks the
// permission.
func (h *handshake) loadScripts(ctx context.Context) (denied bool, err error) {
	cache, process := &h.Server.Scripts, h.View.Master+" "+h.View.RunID
	cache.awaitLastCheck(ctx, h.View)
	cache.resolveMissing(holderOf(h.View))
	scripts := cache.loadableBy(process)
	cache.mu.Lock()
	cache.loadedOn = holderOf(h.View)
	cache.mu.Unlock()
	for len(scripts) > 0 && !denied {
		n, size := 1, len(scripts[0].body)
		for ; n < len(scripts) && size+len(scripts[n].body) <= scriptBatchBytes; n++ {
			size += len(scripts[n].body)
		}
		h.SetDeadline(time.Now().Add(h.Timeout + handshakeTimeout + time.Duration(size)*scriptTimePerByte))
		if ctx.Err() != nil { // its cancellation may have set the deadline first
			return false, context.Cause(ctx)
		}
		denied, err = h.loadBatch(scripts[:n])
		if size > scriptBatchBytes && err != nil && ctx.Err() == nil && err != errServerInfoBusy && !errors.Is(err, ErrTransient) {
			// The script may exceed a limit of this node, which would then never get a client.
			cache.markRefused(scripts[0], process)
			return false, fmt.Errorf("cannot load the script %s of %d bytes, and will continue without it (%w): %v", scripts[0].sum, size, ErrTransient, err)
		}
		if err != nil {
			return false, err
		}
		if !denied {
			cache.recordLoaded(scripts[:n], holderOf(h.View))
		}
		scripts = scripts[n:]
	}
	return denied, nil
}

// loadBatch sends one SCRIPT LOAD for each script. One that does not compile is not an error.
func (h *handshake) loadBatch(scripts []*script) (denied bool, err error) {
	var request []byte
	for _, s := range scripts {
		request = resp.AppendRequest(request, "SCRIPT", "LOAD", s.body)
	}
	if err := h.SendRaw(request); err != nil {
		return false, err
	}
	for range scripts {
		reply, readErr := h.Next()
		switch {
		case readErr != nil:
			return false, readErr
		case bytes.HasPrefix(reply, []byte("-LOADING ")): // on this connection, EVALSHA would fail once the data is loaded
			return false, fmt.Errorf("the node is loading its data set (%w)", ErrTransient)
		case bytes.HasPrefix(reply, []byte("-ERR Protocol error")):
			return false, reply.Err()
		case isBusy(reply):
			err = errServerInfoBusy
		}
		denied = denied || bytes.HasPrefix(reply, []byte("-NOPERM"))
	}
	return denied, err
}

// loadableBy returns the scripts that a node's process has not refused, except flushed ones.
func (sc *ScriptCache) loadableBy(process string) (scripts []*script) {
	for s := range sc.locked() {
		if s.refusedBy != process && !s.missing() {
			scripts = append(scripts, s)
		}
	}
	return scripts
}

func (sc *ScriptCache) markRefused(s *script, process string) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	s.refusedBy = process
}
