package config

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestPasswordFileIsReloadedWithinTwoSeconds(t *testing.T) {
	login := Login{Password: "one", PasswordFile: filepath.Join(t.TempDir(), "password")}
	synctest.Test(t, func(t *testing.T) {
		write := func(content string) {
			if err := os.WriteFile(login.PasswordFile, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			// Keep the modification time constant, as cp -p may do.
			if err := os.Chtimes(login.PasswordFile, time.Unix(1, 0), time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
		}
		write("t") // a partially written file
		go FollowPassword(t.Context(), zerolog.Nop(), login.Password, login.PasswordFile)
		synctest.Wait()
		for _, step := range []struct {
			content           string
			current, previous Secret
		}{{"two", "two", "one"}, {"", "two", "one"}, {"a\nb", "two", "one"}, {"six", "six", "two"}, {"one", "one", "six"}} {
			write(step.content)
			time.Sleep(1050 * time.Millisecond)
			current := CurrentLogin(login)
			if previous, _ := PreviousLogin(current); current.Password != step.current || previous.Password != step.previous {
				t.Errorf("after writing %q: current = %q, previous = %q", step.content, string(current.Password), string(previous.Password))
			}
		}
	})
}
