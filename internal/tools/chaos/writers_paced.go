package chaos

import (
	"io"
	"time"

	"holdfast/internal/testkit/respclient"
)

// Two kinds of application that begin a write every writerInterval, whether or not the last is answered.

const poolSize = 20

// poolMember is one connection of a pool. Each tick goes to one member that is not waiting for a reply.
type poolMember struct {
	*client
	ticks <-chan time.Time
}

func (load *workload) addPool() {
	ticks := time.Tick(writerInterval * time.Duration(load.slowdown))
	for range poolSize {
		load.add(&poolMember{load.newClient("pool"), ticks})
	}
}

func (m *poolMember) run() {
	ids, list := idGenerator{owner: m.name}, m.newSeries("list:"+m.name)
	for {
		select {
		case <-m.stop:
			return
		case <-m.ticks:
			if id := ids.next(); m.ensureConn() {
				m.trackedWrite(list, id, isInteger, "RPUSH", list.key, id)
			}
		}
	}
}

// multiplexer sends all writes on one connection. It does not reconnect.
type multiplexer struct{ *client }

func (load *workload) addMultiplexer() { load.add(&multiplexer{load.newClient("multiplexer")}) }

func (m *multiplexer) run() {
	if !m.ensureConn() {
		return
	}
	list, sent := m.newSeries("list:"+m.name), make(chan write, m.replyTimeout/writerInterval)
	go m.send(m.conn.Conn, list.key, sent)
	for w := range sent {
		if m.conn != nil {
			if r, ok := m.receive(w.sentAt); ok {
				w.outcome = m.classifyReply(r, isInteger, "RPUSH")
			}
		}
		list.record(w.id, w.sentAt, m.elapsed(), w.outcome)
	}
}

// send writes until the clients are stopped or the connection fails, and then closes sent.
func (m *multiplexer) send(conn io.Writer, key string, sent chan<- write) {
	defer close(sent)
	ids, ticks := idGenerator{owner: m.name}, time.Tick(writerInterval*time.Duration(m.slowdown))
	for {
		select {
		case <-m.stop:
			return
		case <-ticks:
		}
		id := ids.next()
		sent <- write{id: id, sentAt: m.elapsed()}
		if _, err := io.WriteString(conn, respclient.Request("RPUSH", key, id)); err != nil {
			return
		}
	}
}
