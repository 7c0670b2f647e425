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
	cert, key, authorities string // PEM files; "": there is none
	held                   atomic.Pointer[Held]
}

// Held is what is in force. It is not changed.
type Held struct {
	Certificate *tls.Certificate // nil: there is none
	Authorities *x509.CertPool   // nil: there are none, or the system's
	Fault       string           // why the files cannot be used as they are now; "": they can

	version string // of the files that were read last
}

// Expires is when the certificate does, the zero time if there is none.
func (h *Held) Expires() time.Time {
	if h.Certificate == nil {
		return time.Time{}
	}
	return h.Certificate.Leaf.NotAfter
}

// newKeys reads the files. A certificate that has expired is held all the same: some
// do not mind, and the others say what is wrong.
func newKeys(cert, key, authorities string) (*Keys, error) {
	k := &Keys{cert: cert, key: key, authorities: authorities}
	k.held.Store(&Held{version: "unread"})
	h := k.look()
	if h.Fault != "" {
		return nil, errors.New(h.Fault)
	}
	k.held.Store(h)
	return k, nil
}

// Now is what is in force. Files that cannot be used, because only one of them is new
// yet, leave what was before.
func (k *Keys) Now() *Held { return k.held.Load() }

// How often the files are looked at, and after how long it is said that they do not
// answer.
const (
	lookEach = time.Second
	lookTime = 5 * time.Second
)

// Follow looks at the files until ctx ends. A disk may not answer: then one goroutine
// waits for it, however long, and nobody for that one.
func (k *Keys) Follow(ctx context.Context, log zerolog.Logger) {
	log = log.With().Str("file", cmp.Or(k.cert, k.authorities)).Logger()
	if expires := k.Now().Expires(); !expires.IsZero() && time.Now().After(expires) {
		log.Warn().Time("expired", expires).Msg("the TLS certificate has expired")
	}
	tick := time.NewTicker(lookEach)
	defer tick.Stop()
	looks := make(chan *Held, 1)
	var began time.Time // of the look under way; zero: there is none
	for {
		select {
		case <-ctx.Done():
			return
		case h := <-looks:
			began = time.Time{}
			k.take(h, log)
		case now := <-tick.C:
			if began.IsZero() {
				began = now
				go func() { looks <- k.look() }()
			} else if now.Sub(began) > lookTime {
				k.take(k.Now().but("the files do not answer"), log)
			}
		}
	}
}

// take has h be in force, and logs what is new about it.
func (k *Keys) take(h *Held, log zerolog.Logger) {
	before := k.held.Swap(h)
	switch {
	case h.Fault != "" && h.Fault != before.Fault:
		log.Error().Str("reason", h.Fault).Str("why", h.Fault).Msg("renewed TLS files cannot be used; the previous ones stay in use")
	case h.Fault == "" && h.version != before.version:
		log.Info().Time("expires", h.Expires()).Msg("renewed TLS files are in use")
	}
}

// but is h with this fault.
func (h *Held) but(fault string) *Held {
	return &Held{Certificate: h.Certificate, Authorities: h.Authorities, Fault: fault}
}

// look is what is to be in force, by the files as they are now.
func (k *Keys) look() *Held {
	before, version := k.Now(), k.version()
	if version == before.version {
		return before
	}
	h := &Held{version: version}
	var err error
	if k.cert != "" {
		h.Certificate, err = readPair(k.cert, k.key)
	}
	if k.authorities != "" && err == nil {
		h.Authorities, err = readAuthorities(k.authorities)
	}
	if err != nil {
		return before.but(err.Error()) // without a version: they are read again
	}
	return h
}

// version tells the files as they are now from what they were before.
func (k *Keys) version() (version string) {
	for _, file := range []string{k.cert, k.key, k.authorities} {
		if info, err := os.Stat(file); err == nil {
			version += fmt.Sprintf("%d bytes of %v, ", info.Size(), info.ModTime().UnixNano())
		}
	}
	return version
}
