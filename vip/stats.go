package vip

import (
	"net/netip"
	"time"
)

// YieldOptions controls how a master yields the addresses to another node.
type YieldOptions struct {
	// Ending closes the client connections before the addresses move. Otherwise the connections
	// migrate to the other node.
	Ending bool
	// Modest keeps this node from taking the addresses back by preemption, even if it has the higher
	// priority. That lasts until it next becomes master for another reason.
	Modest bool
}

// Stats is the state of one router after its last event.
type Stats struct {
	Name      string       `json:"name"`
	Interface string       `json:"interface"`
	RouterID  int          `json:"router_id"`
	Version   int          `json:"version"`
	Addresses []netip.Addr `json:"addresses"`
	Source    string       `json:"source,omitempty"` // source address of adverts; absent while the interface cannot be used
	Unicast   bool         `json:"unicast"`          // true if adverts are sent to the configured peers, false for multicast

	State       State     `json:"state"`
	Since       time.Time `json:"since"` // when the state was entered
	Why         string    `json:"why"`   // the reason for the state
	Priority    Priority  `json:"priority"`
	Standing    Standing  `json:"standing"`              // how well this node could serve the clients: able, lesser, helpless, closed or barred
	Shortcoming string    `json:"shortcoming,omitempty"` // why the standing is not able
	MasterDown  time.Time `json:"master_down,omitzero"`  // when a backup takes over unless an advert arrives first
	Peer        *Peer     `json:"peer,omitempty"`        // the router that sent the last accepted advert
	Lease       Lease     `json:"lease"`

	Sent        uint64            `json:"adverts_sent"`
	Received    uint64            `json:"adverts_received"` // adverts with this router id, whether accepted or rejected
	Rejected    map[string]uint64 `json:"adverts_rejected"` // by reason
	Announced   uint64            `json:"announcements"`    // counted per address
	Failures    map[string]uint64 `json:"failures"`         // failed operations: take (add the addresses), refresh, send, announce, leave (close the clients), drop (remove the addresses)
	Transitions map[State]int     `json:"transitions"`      // how often each state was entered
	Alarms      map[string]int    `json:"alarms"`           // by kind
}

// Priority is the VRRP priority of this node.
type Priority struct {
	Configured int `json:"configured"`
	Effective  int `json:"effective"` // including prefer_local_master; lowered while this node cannot serve fully
}

// Peer is another router of the same instance.
type Peer struct {
	Address  netip.Addr `json:"address"`
	Priority int        `json:"priority"`
	Heard    time.Time  `json:"heard"` // when its last advert was accepted
}

// Lease describes how long the kernel keeps the addresses unless the router refreshes them.
type Lease struct {
	Held        bool      `json:"held"`                 // the lease is active: this router has added the addresses to the interface
	Lifetime    Seconds   `json:"lifetime_seconds"`     // the kernel removes the addresses after this time
	Refreshed   time.Time `json:"refreshed,omitzero"`   // time of the last refresh
	LatenessMax Seconds   `json:"lateness_max_seconds"` // the longest delay of a refresh
	Slept       int       `json:"slept"`                // how often the process stalled for longer than the lifetime
}

// Seconds is a duration in seconds.
type Seconds float64
