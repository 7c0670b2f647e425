package doctor

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"holdfast/proxy"
)

func TestLibraryTimeoutIsInfoAndLoggedOnce(t *testing.T) {
	s := healthySnapshot("m")
	s.Proxy.ShortTimeouts = []proxy.ShortTimeout{{Listener: "a:1", Master: "m", Library: "Valkey GLIDE", Setting: "requestTimeout", Timeout: time.Second, Wait: 30 * time.Second}}
	troubles := s.Troubles()
	if len(troubles) != 1 || troubles[0].Severity != Info || troubles[0].Unready {
		t.Fatalf("troubles = %#v, want one of severity info", troubles)
	}
	var h History
	var out strings.Builder
	for elapsed := time.Duration(0); elapsed < 3*relogInterval; elapsed += time.Second {
		now := time.Unix(0, 0).Add(elapsed)
		h.Log(now, h.SetSince(now, troubles), zerolog.New(&out).Level(zerolog.WarnLevel))
	}
	if strings.Count(out.String(), "requestTimeout above 30s") != 1 {
		t.Errorf("log = %s, want one warning with the setting", &out)
	}
}
