package health

import (
	"bufio"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast/proxy"
)

func TestLiveStreamsPageUntilShutdown(t *testing.T) {
	f := healthyFixture()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	server := httptest.NewUnstartedServer(f.server().routes)
	server.Config.BaseContext = baseContext(ctx)
	server.Start()
	defer server.Close()
	resp, err := http.Get(server.URL + "/live")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines, events := bufio.NewScanner(resp.Body), 0
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		data, ok := strings.CutPrefix(lines.Text(), "data: ")
		if !ok {
			continue
		}
		var page string
		if err := json.Unmarshal([]byte(data), &page); err != nil || !strings.Contains(page, "10.0.0.2:6379") {
			t.Fatalf("%v: %.200s", err, data)
		}
		if events++; events == 2 {
			cancel()
		}
	}
	if events != 2 {
		t.Errorf("received %d events, want 2", events)
	}
}

// Samples are differences between cumulative counters, and five minutes of them are plotted.
func TestHistoryComputesPlotsAndLatency(t *testing.T) {
	var h history
	for i := range maxSamples + 5 {
		h.add(sample{answered: uint64(i)})
	}
	plots := h.plots()
	if got := plots[0]; got.Now != "304" || got.Most != "304" || len(strings.Fields(got.Points)) != maxSamples {
		t.Errorf("plot = %+v, want maxSamples points ending at 304", got)
	}
	one := proxy.Counters{Answered: 3, BytesIn: 4, BytesOut: 5}
	one.Whole.Add(time.Second)
	before := proxy.Stats{Masters: []proxy.MasterStats{{Waiting: 2, Counters: one}, {Waiting: 1, Counters: proxy.Counters{Answered: 1}}}}
	if all := cumulativeSample(before); all.answered != 4 || all.bytes != 9 || all.waiting != 3 {
		t.Errorf("cumulativeSample = %+v, want 4 answered, 9 bytes, 3 waiting", all)
	}
	two := one
	two.Whole.Add(150 * time.Microsecond)
	two.Node.Add(time.Microsecond)
	after := proxy.Stats{Masters: []proxy.MasterStats{{Counters: one}, {Counters: two}}}
	before.Masters[1].Counters = one
	for range latencySamples {
		h.add(cumulativeSample(after).sub(cumulativeSample(before)))
	}
	if got := h.latency(1); got.Commands != latencySamples || got.Half != 150e-6 || got.NodeHalf != 25e-6 || h.latency(0).Commands != 0 {
		t.Errorf("unexpected latency %+v", got)
	}
	for range latencySamples {
		h.add(cumulativeSample(after).sub(cumulativeSample(after)))
	}
	if got := h.latency(1); got != (Latency{}) {
		t.Errorf("latency after an idle minute = %+v, want zero", got)
	}
}
