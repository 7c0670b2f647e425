package doctor

import (
	"strings"
	"testing"
	"testing/synctest"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/replyfuzz"
	"holdfast/legible"
	"holdfast/sentinel"
)

func TestCommandInfoOfWrongLengthIsIgnored(t *testing.T) {
	n, cfg := redistest.NewScriptedNode(t), config.Default()
	n.Handle("COMMAND", redistest.Raw("*6\r\n"+strings.Repeat("*-1\r\n", 6)))
	if got := NewNodePoller(nil, &cfg).pollNode(t.Context(), "mymaster", n.Addr(), false); len(got.Missing) > 0 {
		t.Errorf("missing commands = %v", got.Missing)
	}
}

// FuzzDamagedReplies polls and checks nodes that send wrong replies. The target of the same name in
// package sentinel covers what doctor learns from Sentinels.
func FuzzDamagedReplies(f *testing.F) {
	replyfuzz.Fuzz(f, 200, func(t *testing.T, mutator *replyfuzz.Mutator) {
		synctest.Test(t, func(t *testing.T) {
			cfg, s, l := config.Default(), healthySnapshot("mymaster"), &troubleList{}
			cfg.Listeners = []config.Listener{{Master: "mymaster", Acknowledge: 1}}
			m := &s.Sentinel.Masters[0]
			m.View.Master, m.Replicas[0].Address, m.Replicas = replyfuzz.First, replyfuzz.Second, m.Replicas[:1]
			p := NewNodePoller(func() []sentinel.MasterStats { return s.Sentinel.Masters }, &cfg)
			p.servers.Dial = replyfuzz.NewCluster(mutator).Dial
			for range 2 { // some checks compare two polls
				p.Poll(t.Context())
				s.Config, s.Listeners, s.Nodes = &cfg, cfg.Listeners, p.Nodes()
				l.troubles = append(l.troubles, s.Troubles()...)
			}
			for _, n := range s.Nodes {
				p.checkNodeACL(t.Context(), l, n)
				p.checkNodeRights(t.Context(), l, &cfg, n, true)
				if _, err := p.querySockets(t.Context(), n); mutator.Intact && (err != nil || n.Fault != "" || n.Clients != 3) {
					t.Errorf("with intact replies: %+v, %v", n, err)
				}
			}
			for _, trouble := range l.troubles {
				if strings.ContainsAny(trouble.Text, "\r\n") || legible.Line(trouble.Command) != trouble.Command {
					t.Errorf("a reply has forged a line: %q, %q", trouble.Text, trouble.Command)
				}
			}
		})
	})
}
