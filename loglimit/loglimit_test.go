package loglimit

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestLimitSuppressesAndCountsRepeatedEvents(t *testing.T) {
	var out bytes.Buffer
	log := zerolog.New(&out)
	var l Limit
	now := time.Unix(1e9, 0)
	step := func(after time.Duration, text, want string) {
		t.Helper()
		now = now.Add(after)
		out.Reset()
		l.Event(now, "kind", text, log.Warn()).Msg(text)
		if got := strings.TrimSpace(out.String()); got != want {
			t.Errorf("logged %q, want %q", got, want)
		}
	}
	step(0, "a", `{"level":"warn","message":"a"}`)
	step(time.Second, "a", "")
	step(time.Second, "b", "")
	step(NewTextInterval, "b", `{"level":"warn","not_logged":2,"message":"b"}`)
	step(SameTextInterval-1, "b", "")
	step(1, "b", `{"level":"warn","not_logged":1,"message":"b"}`)
	l.Reset("kind")
	step(0, "b", `{"level":"warn","message":"b"}`)
	for i := range 10 * maxKinds {
		l.Event(now, fmt.Sprint(i), "", log.Warn())
	}
	if len(l.last) > maxKinds {
		t.Errorf("%d kinds are tracked, want at most maxKinds", len(l.last))
	}
}
