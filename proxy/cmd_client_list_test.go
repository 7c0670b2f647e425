package proxy

import (
	"regexp"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/resp"
)

func TestClientListRefersToHoldfastClients(t *testing.T) {
	validLine := regexp.MustCompile(`^id=\d+( [a-z-]+=[^ =\n]*)+\n$`)
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			env := newTestEnv(t, redistest.New(t, redistest.Options{Server: server}).Nodes[0].Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Shared })
			for _, proto := range []string{"2", "3"} { // the first list has no shared connection
				c := env.dial()
				c.do("HELLO", proto)
				list, _ := resp.String([]byte(c.do("CLIENT", "LIST")))
				hints := 0
				for line := range strings.Lines(string(list)) {
					hasHint := strings.Contains(line, "holdfast-clients")
					if hasHint {
						hints++
					}
					if !validLine.MatchString(line) || strings.Count(line, "lib-name=") > 1 || hasHint != strings.Contains(line, " name=holdfast") {
						t.Errorf("RESP%s: line %q", proto, line)
					}
				}
				if hints == 0 {
					t.Errorf("RESP%s: no line refers to holdfast clients:\n%s", proto, list)
				}
				env.dial().doExpect(pong, "PING")
			}
		})
	}
}
