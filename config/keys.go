package config

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// Keys are what the files of a tls section hold. Certificates are renewed more often
// than proxies are restarted, so Follow keeps up with the files. Any goroutine may
// ask, and none that does ever waits for a disk.
type Keys struct {
	certFile, keyFile, caFile string // PEM files; "": there is none
	current                   atomic.Pointer[Held]
}

// Held is what is in force. It is not changed.
type Held struct {
	Certificate *tls.Certificate // nil: there is none
	Authorities *x509.CertPool   // nil: there are none, or the system's
	Fault       string           // why the files cannot be used as they are now; "": they can

	version string // of the files that were read last
}

// Expires is when the certificate does, the zero time if there is none.
func (m *Held) Expires() time.Time {
	if m.Certificate == nil {
		return time.Time{}
	}
	return m.Certificate.Leaf.NotAfter
}

// newKeys reads the files. A certificate that has expired is held all the same: some
// do not mind, and the others say what is wrong.
func newKeys(certFile, keyFile, caFile string) (*Keys, error) {
	k := &Keys{certFile: certFile, keyFile: keyFile, caFile: caFile}
	k.current.Store(&Held{version: "unread"})
	m := k.read()
	if m.Fault != "" {
		return nil, errors.New(m.Fault)
	}
	k.current.Store(m)
	return k, nil
}

// Now is what is in force. Files that cannot be used, because only one of them is new
// yet, leave what was before.
func (k *Keys) Now() *Held { return k.current.Load() }

// How often the files are looked at, and after how long it is said that they do not
// answer.
const (
	keysPollInterval = time.Second
	fileReadTimeout  = 5 * time.Second
)

// Follow looks at the files until ctx ends. A disk may not answer: then one goroutine
// waits for it, however long, and nobody for that one.
func (k *Keys) Follow(ctx context.Context, log zerolog.Logger) {
	log = log.With().Str("file", cmp.Or(k.certFile, k.caFile)).Logger()
	if expires := k.Now().Expires(); !expires.IsZero() && time.Now().After(expires) {
		log.Warn().Time("expired", expires).Msg("the TLS certificate has expired")
	}
	tick := time.NewTicker(keysPollInterval)
	defer tick.Stop()
	results := make(chan *Held, 1)
	var startedAt time.Time // of the look under way; zero: there is none
	for {
		select {
		case <-ctx.Done():
			return
		case m := <-results:
			startedAt = time.Time{}
			k.publish(m, log)
		case now := <-tick.C:
			if startedAt.IsZero() {
				startedAt = now
				go func() { results <- k.read() }()
			} else if now.Sub(startedAt) > fileReadTimeout {
				k.publish(k.Now().withError("the files do not answer"), log)
			}
		}
	}
}

// publish has h be in force, and logs what is new about it.
func (k *Keys) publish(m *Held, log zerolog.Logger) {
	before := k.current.Swap(m)
	switch {
	case m.Fault != "" && m.Fault != before.Fault:
		log.Error().Str("reason", m.Fault).Str("why", m.Fault).Msg("renewed TLS files cannot be used; the previous ones stay in use")
	case m.Fault == "" && m.version != before.version:
		log.Info().Time("expires", m.Expires()).Msg("renewed TLS files are in use")
	}
}

// withError is h with this fault.
func (m *Held) withError(reason string) *Held {
	return &Held{Certificate: m.Certificate, Authorities: m.Authorities, Fault: reason}
}

// read is what is to be in force, by the files as they are now.
func (k *Keys) read() *Held {
	before, version := k.Now(), k.version()
	if version == before.version {
		return before
	}
	m := &Held{version: version}
	var err error
	if k.certFile != "" {
		m.Certificate, err = readKeyPair(k.certFile, k.keyFile)
	}
	if k.caFile != "" && err == nil {
		m.Authorities, err = readCAPool(k.caFile)
	}
	if err != nil {
		return before.withError(err.Error()) // without a version: they are read again
	}
	return m
}

// version tells the files as they are now from what they were before.
func (k *Keys) version() (version string) {
	for _, file := range []string{k.certFile, k.keyFile, k.caFile} {
		if info, err := os.Stat(file); err == nil {
			version += fmt.Sprintf("%d bytes of %v, ", info.Size(), info.ModTime().UnixNano())
		}
	}
	return version
}
