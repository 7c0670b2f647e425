// Package recent decides for how long a past event is reported as a trouble. Such a trouble must
// end, because its alert cannot fire again for the next event while it is still firing.
package recent

import "time"

// Window is how long an event is reported. The alerts of earlier releases fire after five minutes.
const Window = 10 * time.Minute

// Includes reports whether an event at the given time is still reported. The zero time is not.
func Includes(now, at time.Time) bool { return !at.IsZero() && now.Sub(at) <= Window }

// Event is the latest occurrence of something. A reload passes it to the successor as JSON.
type Event struct {
	At   time.Time `json:"At"`
	Node string    `json:"Node,omitempty"` // the node that it concerned, if any
}
