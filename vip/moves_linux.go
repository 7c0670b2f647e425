package vip

import (
	"fmt"
	"strings"
	"time"

	"holdfast/internal/eventlog"
)

// RecordMoves makes the routers add an event to history whenever this machine takes or releases
// their addresses. It must be called before Run.
func (rs *Routers) RecordMoves(history *eventlog.Log) {
	for _, r := range rs.routers {
		r.history = history
	}
}

// recordMove records a new state if it moves the addresses. Inheriting them in a reload does not.
func (r *router) recordMove(a action) {
	wasOwner := r.owner
	if r.owner = a.state == Master; r.owner == wasOwner || r.history == nil {
		return
	}
	kind := eventlog.AddressReleased
	if r.owner {
		kind = eventlog.AddressTaken
	}
	text := fmt.Sprintf("vip %s (%s): %s", r.vip.Name, strings.Join(addrStrings(r.vip.Addresses), ", "), a.reason)
	r.history.Add(eventlog.Event{At: time.Now(), Kind: kind, About: r.vip.Name, Text: text})
}
