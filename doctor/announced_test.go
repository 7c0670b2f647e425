package doctor

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// internal/e2e/kubernetes tests the attempts that reach holdfast.
func TestTryAnnouncedFailsUnlessHoldfastReplies(t *testing.T) {
	node := redistest.New(t, redistest.Options{}).Nodes[0]
	for announce, want := range map[string]string{"": "no listener has an announce address", node.Addr: "it leads to a Redis node"} {
		cfg := config.Default()
		cfg.Listeners = []config.Listener{config.DefaultListener()}
		cfg.Listeners[0].Announce = announce
		if attempts, ok := TryAnnounced(t.Context(), &cfg); ok || !strings.Contains(fmt.Sprint(attempts), want) {
			t.Errorf("announce %q: got %v, %v; want a failure with %q", announce, attempts, ok, want)
		}
	}
}
