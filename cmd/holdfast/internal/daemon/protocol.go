package daemon

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast/health"
	"holdfast/internal/loss"
	"holdfast/legible"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// Kinds of messages between the two processes, in the order in which they are first sent unless
// noted otherwise. The numbers must never change, because the processes may be different releases.
// The successor sends msgReady or msgFailure, msgServing, and a reply to each msgClient. The
// predecessor sends the rest.
const (
	msgSocket         byte = 1 // a listening socket, named by its configured address
	msgScripts        byte = 2 // the Lua scripts of the clients, by master
	msgReady          byte = 3 // lists the unverified masters, with reasons
	msgTakeOver       byte = 4 // lists the virtual routers that the successor now owns
	msgServing        byte = 5
	msgClient         byte = 6
	msgClientAccepted byte = 7
	msgClientRefused  byte = 8
	msgCommit         byte = 9  // the accepted clients now belong to the successor; see also commitAll
	msgSummary        byte = 10 // handover statistics, sent once most clients are handed over
	// Sent before msgScripts, keyed by master:
	msgMasterStates byte = 11 // a masterState
	msgServerInfos  byte = 12 // the server info of each master
	// Sent instead of msgReady:
	msgFailure byte = 13 // the reason why the successor exits
)

// formatRouters encodes the payload of msgTakeOver.
func formatRouters(names []string) []byte { return []byte(strings.Join(names, "\n")) }

// parseRouters decodes the payload of msgTakeOver.
func parseRouters(payload []byte) []string { return strings.Split(string(payload), "\n") }

// formatUnverified encodes the payload of msgReady. successor.expect decodes it.
func formatUnverified(reasons map[string]string) (payload []byte) {
	for name, reason := range reasons {
		payload = fmt.Appendln(payload, name, legible.Line(reason))
	}
	return payload
}

// commitAll is the payload of the msgCommit that makes the takeover final: the predecessor will no
// longer roll it back.
const commitAll = "all"

// healthSocketPrefix distinguishes the health server's address from listener addresses in
// msgSocket.
const healthSocketPrefix = "health "

const (
	// predecessorFD is a successor's descriptor for the connection to its predecessor. It is valid
	// only if successorEnvVar is set.
	predecessorFD   = 3
	successorEnvVar = "HOLDFAST_SUCCESSOR"
	pollInterval    = 100 * time.Millisecond
)

// These are variables so that tests can shorten them.
var (
	StartTimeout = 30 * time.Second // for a successor to become ready
	ReplyTimeout = 5 * time.Second  // for each later reply
)

// masterState is the payload of msgMasterStates for one master. Release 8f31a87 reads only Choice,
// and treats an empty Choice like a missing one.
type masterState struct {
	sentinel.Choice
	Lineage sentinel.Lineage `json:"Lineage,omitzero"`
	Cursors proxy.Cursors    `json:"Cursors,omitzero"`
	Clocks  proxy.Clocks     `json:"Clocks,omitzero"`
	Loss    loss.State       `json:"Loss,omitzero"`
	Scripts []proxy.Script   `json:"Scripts,omitempty"` // all scripts; msgScripts has those that 8f31a87 can keep

	// What the sender lacks too, so that the successor need not wait for it. Without these fields
	// it waits.
	Unverified bool `json:"Unverified,omitzero"` // see unverifiedMasters
	Unserved   bool `json:"Unserved,omitzero"`   // unverified because it is not served at all

	Past *past `json:"Past,omitempty"` // only under processKey
}

// handoverSummary is the payload of msgSummary.
type handoverSummary struct {
	health.Reload
	Scripts map[string][]proxy.Script `json:"Scripts,omitempty"` // those that clients have sent since msgMasterStates
	Past    *past                     `json:"Past,omitempty"`
}

// scriptsForOldRelease returns the payload of msgScripts: the most valuable scripts that fit into
// JSON strings and into the cache of release 8f31a87.
func scriptsForOldRelease(all map[string][]string) map[string][]string {
	const maxScripts, maxBytes = 1000, 4 << 20
	for name, scripts := range all {
		var kept []string
		size := 0
		for _, body := range slices.Backward(scripts) {
			if len(kept) < maxScripts && size+len(body) <= maxBytes && utf8.ValidString(body) {
				kept, size = append(kept, body), size+len(body)
			}
		}
		slices.Reverse(kept)
		all[name] = kept
	}
	return all
}
