package sentinel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"holdfast/config"
)

func TestDeprecatedErrorFunctionsStillWork(t *testing.T) {
	cause := errors.New("reset")
	if got := Bare(fmt.Errorf("wrapped: %w", &net.OpError{Op: "read", Net: "tcp", Err: cause})); got != cause {
		t.Errorf("Bare: %v", got)
	}
	got := Unheard(config.ClientTLS{Enabled: true}, "sentinel.tls", context.DeadlineExceeded)
	if !errors.Is(got, context.DeadlineExceeded) || !strings.HasSuffix(got.Error(), "TLS? see sentinel.tls)") {
		t.Errorf("Unheard: %v", got)
	}
}

func TestDeprecatedStatsFieldsMirrorNewOnes(t *testing.T) {
	reports := []Report{{Name: "mymaster", Known: true, Epoch: 7}}
	want := SentinelStats{ErrorCount: 5, Errors: 5, Masters: reports, Says: reports}

	var w watcher
	w.pollState.Store(&pollState{failures: 2, masters: reports})
	w.subscription.Store(&subscriptionState{failures: 3})
	if got := w.stats(); !reflect.DeepEqual(got, want) {
		t.Errorf("from a watcher: %+v", got)
	}

	for _, sent := range []SentinelStats{{ErrorCount: 5, Masters: reports}, {Errors: 5, Says: reports}} {
		var got SentinelStats
		data, err := json.Marshal(sent)
		if err = errors.Join(err, json.Unmarshal(data, &got)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is decoded as %+v, %v", data, got, err)
		}
	}
}

func TestFailoverLogKeepsDeprecatedKey(t *testing.T) {
	var out strings.Builder
	log := zerolog.New(&out)
	log.Info().Dict("failover", failoverLogFields(Failover{Why: "elected"})).Send()
	if !strings.Contains(out.String(), `"reason":"elected","why":"elected"`) {
		t.Error(out.String())
	}
}
