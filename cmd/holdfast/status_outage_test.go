package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// pageHistory matches the part of the page that is about the past.
var pageHistory = regexp.MustCompile(`(?s)<h2>History</h2>.*?</table>`)

// awaitOutputs waits until the text status, the page, /status and /metrics together match every
// pattern in present and none in absent.
func (p *process) awaitOutputs(t *testing.T, present, absent []string) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); ; time.Sleep(100 * time.Millisecond) {
		_, all, _ := runCLI(t, "status", "-a", p.health)
		for _, path := range []string{"/", "/status", "/metrics"} {
			_, body, _ := p.Get(t.Context(), path)
			all += pageHistory.ReplaceAllString(body, "")
		}
		var wrong []string
		for i, pattern := range append(present[:len(present):len(present)], absent...) {
			if regexp.MustCompile("(?m)"+pattern).MatchString(all) != (i < len(present)) {
				wrong = append(wrong, pattern)
			}
		}
		if len(wrong) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("missing or unexpected:\n%s\nin:\n%s", strings.Join(wrong, "\n"), all)
		}
	}
}

func TestStatusShowsStaleObservationsAsUnknown(t *testing.T) {
	suite.Slow(t)
	fromMaster := []string{`  linked  `, `replica, linked`, `B behind`, `"link_up": true`, `"attached_replicas": 1`, `"proven": true`,
		`^holdfast_replica_linked.* 1$`, `^holdfast_replica_lag_bytes`, `^holdfast_master_attached_replicas`, `^holdfast_master_proven.* 1$`}
	fromSentinel := []string{`1 of 1 reachable`, `"flags": "slave"`, `"role": "slave"`, `ago +mymaster \S+ in epoch`, `"dim">mymaster \S+ in epoch`,
		`^holdfast_sentinel_knows_master`, `^holdfast_master_replicas`, `^holdfast_master_sentinels_answering.* 1$`}
	unknownLink := []string{`  link unknown  `, `replica, link unknown`, `"link_unknown": true`, `^holdfast_replica_linked.* 0$`, `^holdfast_replica_link_unknown.* 1$`}
	const wait = `The Sentinels will wait about [5-9]m\d+s more before they consider the master down \(down-after-milliseconds 599000\)`

	for name, stop := range map[string]func(*redistest.Node) error{
		"killed": func(n *redistest.Node) error { n.Kill(); return nil },
		"frozen": (*redistest.Node).Freeze,
	} {
		start := func(t *testing.T) (*redistest.Cluster, *process, func(*redistest.Node)) {
			c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: 599 * time.Second})
			p := startProcess(t, c, "")
			p.awaitOutputs(t, append(fromMaster, fromSentinel...), []string{`link unknown`, wait})
			return c, p, func(n *redistest.Node) {
				if err := stop(n); err != nil {
					t.Fatal(err)
				}
			}
		}
		t.Run("master "+name, func(t *testing.T) {
			c, p, stop := start(t)
			stop(c.Nodes[0])
			p.awaitOutputs(t, unknownLink, append(fromMaster, `box node good`, `class="good">serving`))
			p.awaitOutputs(t, append(fromSentinel, `^  mymaster: `+wait, `"outlook">`+wait, `"down_at"`, `Then they elect a leader`), nil)
			stop(c.Sentinels[0])
			p.awaitOutputs(t, append(unknownLink, `no failover is possible`), append(fromSentinel, wait))
		})
		t.Run("Sentinel "+name, func(t *testing.T) {
			c, p, stop := start(t)
			stop(c.Sentinels[0])
			p.awaitOutputs(t, append(fromMaster, `unknown \(last report`, `this list is the last one known`, `keeps serving the last master`), fromSentinel)
		})
	}
}

func TestStatusShowsRequestedFailover(t *testing.T) {
	c := startCluster(t, redistest.Options{Replicas: 1, DownAfter: 599 * time.Second})
	p := startProcess(t, c, "failover: {on_crash: request}")
	p.awaitOutputs(t, []string{`  linked  `, `^holdfast_failover_requests_total.* 0$`}, []string{`"failover_request"`})
	if err := c.Nodes[1].Freeze(); err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Kill()
	waiting := []string{`^  mymaster: holdfast has not requested one yet, because .*` + c.Nodes[1].Addr, `"outlook">A failover is needed, because .*refuses connections`,
		`"waiting": "`, `On their own, the Sentinels would wait`}
	p.awaitOutputs(t, waiting, []string{`The Sentinels will wait`})
	if err := c.Nodes[1].Thaw(); err != nil {
		t.Fatal(err)
	}
	requested := `mymaster: holdfast has requested 1 failover, most recently from Sentinel ` + c.Sentinels[0].Addr
	p.awaitOutputs(t, []string{`^` + requested, `"dim">` + requested, `"failover_requests": 1`, `^holdfast_failover_requests_total.* 1$`}, waiting)
}
