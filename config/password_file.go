package config

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	passwordPollInterval = 500 * time.Millisecond // between two reads of a password file
	passwordSettleDelay  = 100 * time.Millisecond // a new password must be read twice, because its file may be half written
	rereadTimeout        = time.Second            // how long Reread waits for a disk
)

// passwordFiles maps the name of a file to its *passwordFile. All who use a file share it.
var passwordFiles sync.Map

// passwordFile is what was read from a password file since the start.
type passwordFile struct {
	name   string
	readMu sync.Mutex // held during a read, so that a disk that does not answer blocks one goroutine only
	state  atomic.Pointer[passwordState]
	logged atomic.Pointer[passwordState] // the state that was logged last
}

// passwordState is the state of a passwordFile. It is not changed.
type passwordState struct {
	current  Secret
	previous Secret // "": the file has not changed
	problem  string // why the file cannot be used now; current is then its last valid content
}

func sharedPasswordFile(l Login) *passwordFile {
	f := &passwordFile{name: l.PasswordFile}
	f.state.Store(&passwordState{current: l.Password})
	f.logged.Store(f.state.Load())
	shared, _ := passwordFiles.LoadOrStore(f.name, f)
	return shared.(*passwordFile)
}

// Renewed is the login with the last valid password of its file. It never reads the file.
func Renewed(l Login) Login {
	if f, ok := passwordFiles.Load(l.PasswordFile); ok {
		l.Password = f.(*passwordFile).state.Load().current
	}
	return l
}

// Previous returns the login with the password that its file had before the last change, for a
// server that does not have the new one yet. The result names no file, so it has no Previous.
func Previous(l Login) (previous Login, ok bool) {
	if f, found := passwordFiles.Load(l.PasswordFile); found {
		previous = Login{Username: l.Username, Password: f.(*passwordFile).state.Load().previous}
	}
	return previous, previous.Password != "" && previous.Password != l.Password
}

// Reread looks for another password in the login's file, after the one it had was
// refused. It reports whether there is one, within a second; not to be called by who
// must not wait.
func Reread(l Login) bool {
	if l.PasswordFile == "" {
		return false
	}
	f := sharedPasswordFile(l)
	before := f.state.Load().current
	select {
	case <-f.refresh():
	case <-time.After(rereadTimeout):
	}
	return f.state.Load().current != before
}

// FollowPassword keeps Renewed current for a password that was read from file, until ctx ends.
// Without a file it returns at once. Several goroutines may follow the same file.
func FollowPassword(ctx context.Context, log zerolog.Logger, password Secret, file string) {
	if file == "" {
		return
	}
	f := sharedPasswordFile(Login{Password: password, PasswordFile: file})
	log = log.With().Str("file", file).Logger()
	for ctx.Err() == nil {
		done, timeout := f.refresh(), time.After(fileReadTimeout)
		for done != nil {
			select {
			case <-ctx.Done():
				return
			case <-timeout:
				log.Error().Msg("reading a password file takes too long; the previous password stays in use")
			case <-done:
				done = nil
			}
		}
		f.logChange(log)
		select {
		case <-ctx.Done():
		case <-time.After(passwordPollInterval):
		}
	}
}

// logChange logs what is new about the file.
func (f *passwordFile) logChange(log zerolog.Logger) {
	state := f.state.Load()
	switch before := f.logged.Swap(state); {
	case *state == *before:
	case state.problem != "":
		log.Error().Str("reason", state.problem).Msg("a password file cannot be used; the previous password stays in use")
	default:
		log.Info().Msg("a renewed password file is in use")
	}
}

// refresh reads the file in a goroutine, unless one does so already. The channel is closed when
// there is nothing more to wait for.
func (f *passwordFile) refresh() <-chan struct{} {
	done := make(chan struct{})
	if !f.readMu.TryLock() {
		close(done)
		return done
	}
	go func() {
		defer close(done)
		defer f.readMu.Unlock()
		before := f.state.Load()
		found := f.read(*before)
		if found == *before {
			return
		}
		if time.Sleep(passwordSettleDelay); f.read(*before) == found {
			f.state.Store(&found)
		}
	}()
	return done
}

// read returns the state that follows p. It opens the file by its name each time and compares
// the content, so it does not matter how the file was replaced.
func (f *passwordFile) read(p passwordState) passwordState {
	if info, err := os.Stat(f.name); err == nil && !info.Mode().IsRegular() {
		p.problem = fmt.Sprintf("%s is not a regular file, so it is not read again", f.name) // a pipe or a terminal
		return p
	}
	switch found, err := readPassword(f.name); {
	case err != nil:
		p.problem = err.Error()
	case found == "":
		p.problem = f.name + " is empty"
	case strings.ContainsAny(string(found), "\r\n"):
		p.problem = f.name + " contains a line break; a password is one line"
	case found == p.current:
		p.problem = ""
	default:
		p = passwordState{current: found, previous: p.current}
	}
	return p
}
