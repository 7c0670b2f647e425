package connect

import (
	"testing"

	"holdfast/sentinel"
)

// TestServerInfoLoaderSerializesAttempts checks that other users wait during an attempt, and
// continue if it fails.
func TestServerInfoLoaderSerializesAttempts(t *testing.T) {
	loader := &infoLoader{}
	one, two := &sentinel.View{Seq: 1}, &sentinel.View{Seq: 2}
	begin := func(v *sentinel.View, user string, wantDone bool, wantWait bool) chan struct{} {
		t.Helper()
		done, wait := loader.begin(v, user)
		if done != wantDone || (wait != nil) != wantWait {
			t.Fatalf("begin(%s): unexpected done = %v, wait = %v", user, done, wait != nil)
		}
		return wait
	}
	begin(one, "first", false, false)
	wait := begin(one, "second", false, true)
	loader.finish("first", true, true)
	<-wait
	begin(one, "first", true, false)
	begin(one, "second", false, false)
	loader.finish("second", false, false) // The connection was lost.
	begin(one, "second", false, false)
	loader.finish("second", false, true)
	begin(one, "third", true, false)
	begin(two, "first", false, false)
	loader.finish("first", false, true)
	begin(one, "late", true, false)
}
