package redistest

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Relay is a TCP proxy that delays the data from the server. A replica that connects to its master
// through a Relay lags by that delay.
type Relay struct {
	ln      net.Listener
	target  string
	delay   atomic.Int64
	rewrite atomic.Pointer[func(data []byte)]
	lags    map[string]time.Duration // additional delay for replicas, by IP address; never changes
	cuts    atomic.Int64             // replicas that connected before the last increment get no more data

	mu    sync.Mutex
	conns map[net.Conn]bool // true for client connections; nil after Close
	wg    sync.WaitGroup
}

// NewRelay starts a relay to target. The caller must Close it.
func NewRelay(target string, delay time.Duration) (*Relay, error) {
	return newRelay(target, delay, nil)
}

func newRelay(target string, delay time.Duration, lags map[string]time.Duration) (*Relay, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &Relay{ln: ln, target: target, lags: lags, conns: map[net.Conn]bool{}}
	r.SetDelay(delay)
	r.wg.Go(r.acceptLoop)
	return r, nil
}

// Addr returns the relay's listening address.
func (r *Relay) Addr() string { return r.ln.Addr().String() }

// SetDelay sets the delay for data that arrives from now on.
func (r *Relay) SetDelay(d time.Duration) { r.delay.Store(int64(d)) }

// SetRewrite sets a function that modifies the server's data in place before it is forwarded.
func (r *Relay) SetRewrite(rewrite func(data []byte)) { r.rewrite.Store(&rewrite) }

// Inject sends all clients a reply that did not come from the server.
func (r *Relay) Inject(reply string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c, isClient := range r.conns {
		if isClient {
			io.WriteString(c, reply)
		}
	}
}

// Close closes the listener and all connections, and waits for their goroutines.
func (r *Relay) Close() {
	r.ln.Close()
	r.mu.Lock()
	for c := range r.conns {
		c.Close()
	}
	r.conns = nil
	r.mu.Unlock()
	r.wg.Wait()
}

func (r *Relay) acceptLoop() {
	for {
		client, err := r.ln.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", r.target)
		if err != nil {
			client.Close()
			continue
		}
		if !r.register(client, server) {
			return
		}
		r.wg.Go(func() { io.Copy(server, client); server.Close() })
		r.wg.Go(func() { r.copyDelayed(client, server); client.Close(); r.unregister(client, server) })
	}
}

func (r *Relay) register(client, server net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conns == nil {
		client.Close()
		server.Close()
		return false
	}
	r.conns[client], r.conns[server] = true, false
	return true
}

func (r *Relay) unregister(conns ...net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range conns {
		delete(r.conns, c)
	}
}

// delayedChunk is data from the server that waits to be forwarded.
type delayedChunk struct {
	data   []byte
	sendAt time.Time
}

func (r *Relay) copyDelayed(dst, src net.Conn) {
	lag, isReplica := r.lags[dst.RemoteAddr().(*net.TCPAddr).IP.String()]
	cuts := r.cuts.Load()
	chunks := make(chan delayedChunk, 1<<12)
	r.wg.Go(func() {
		defer close(chunks)
		b := make([]byte, 16<<10)
		for {
			n, err := src.Read(b)
			if err != nil {
				return
			}
			if rewrite := r.rewrite.Load(); rewrite != nil {
				(*rewrite)(b[:n])
			}
			chunks <- delayedChunk{bytes.Clone(b[:n]), time.Now().Add(lag + time.Duration(r.delay.Load()))}
		}
	})
	for c := range chunks {
		time.Sleep(time.Until(c.sendAt))
		if !isReplica || r.cuts.Load() == cuts {
			dst.Write(c.data) // if the client has disconnected, the data is discarded
		}
	}
	src.Close()
}
