package command

import (
	"strings"
	"testing"
)

func TestCalledSHA(t *testing.T) {
	sha := strings.Repeat("a1", 20)
	usual := string(Encode("EVALSHA", sha, "0"))
	for cmd, want := range map[string]string{
		usual:                                  sha,
		usual[:len(usual)-19]:                  sha[:30],
		string(Encode("evalsha_ro", sha, "0")): sha,
		string(Encode("EVALSHA", sha+"x")):     sha + "x",
		string(Encode(strings.Fields("EVALSHA " + sha + " 8 a b c d e f g h")...)): sha,
		"EVALSHA " + sha + " 0\r\n":         sha,
		string(Encode("HGETALL", sha, "0")): "",
		string(Encode("EVALSHA")):           "",
	} {
		if got := string(CalledSHA([]byte(cmd))); got != want {
			t.Errorf("CalledSHA(%q) = %q, want %q", cmd, got, want)
		}
	}
}
