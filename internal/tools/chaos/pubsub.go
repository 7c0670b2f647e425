package chaos

import (
	"strconv"
	"time"
)

const (
	publisherInterval = 5 * time.Millisecond
	// subscriberPollTimeout is how long a subscriber waits for a message before it checks whether
	// the run is over.
	subscriberPollTimeout = 100 * time.Millisecond
)

// publisher sends numbered messages on its topic.
type publisher struct{ *client }

func newPublisher(c *client, topic string) worker {
	c.topic = topic
	return &publisher{client: c}
}

func (p *publisher) run() { p.runEvery(publisherInterval, p.step) }

func (p *publisher) step() {
	m := message{seq: len(p.published) + 1, sentAt: p.elapsed()}
	if r, ok := p.do("PUBLISH", p.topic, strconv.Itoa(m.seq)); ok {
		m.outcome = p.classifyReply(r, isInteger, "PUBLISH")
	}
	m.doneAt = p.elapsed()
	p.published = append(p.published, m)
}

// subscriber subscribes to one topic: by name with RESP2, or by pattern with RESP3, where messages
// are pushes.
type subscriber struct {
	*client
	pattern bool
}

func newSubscriber(c *client, topic string, pattern bool) worker {
	c.topic = topic
	s := &subscriber{client: c, pattern: pattern}
	s.onConnect = s.subscribe
	return s
}

func (s *subscriber) isProducer() bool { return false }

func (s *subscriber) subscribe() bool {
	verb, target := "subscribe", s.topic
	if s.pattern {
		verb, target = "psubscribe", s.topic+"*"
		if _, ok := s.query(isMap, "HELLO", "3"); !ok {
			return false
		}
	}
	if err := s.conn.Send(verb, target); err != nil {
		s.recordConnError(err)
		return false
	}
	r, err := s.conn.Next()
	if err != nil {
		s.recordConnError(err)
		return false
	}
	if r.IsError() {
		s.recordError(r.Text)
	}
	return s.classifyReply(r, func(r reply) bool { return r.HasPrefix(verb, target) }, verb) == acked
}

func isMap(r reply) bool { return r.Kind == '%' }

func (s *subscriber) run() {
	for {
		select {
		case <-s.drain:
			s.drainMessages()
			return
		default:
		}
		if s.ensureConn() {
			s.poll()
		}
	}
}

// poll reads one message if it arrives within subscriberPollTimeout.
func (s *subscriber) poll() {
	readable, err := s.conn.AwaitData(subscriberPollTimeout)
	if err != nil {
		s.recordConnError(err)
	} else if readable {
		s.readMessage()
	}
}

// readMessage reads one message. It returns true if it read the reply to drainMessages' PING
// instead.
func (s *subscriber) readMessage() (pong bool) {
	r, err := s.conn.Next()
	if err != nil {
		s.recordConnError(err)
		return false
	}
	if r.HasPrefix("pong") || r.Text == "PONG" {
		return true
	}
	payload := 2
	if s.pattern {
		payload = 3
	}
	if (r.HasPrefix("message", s.topic) || r.HasPrefix("pmessage", s.topic+"*", s.topic)) && len(r.Elems) == payload+1 {
		s.recordCorrectReply()
		s.received = append(s.received, delivery{int(r.Elems[payload].Int()), s.elapsed()})
		return false
	}
	s.recordWrongReply(r, "(subscribed)")
	return false
}

// drainMessages reads all messages in flight by sending PING and reading up to its reply.
func (s *subscriber) drainMessages() {
	if s.conn == nil {
		return
	}
	if err := s.conn.Send("PING"); err != nil {
		s.recordConnError(err)
		return
	}
	for s.conn != nil && !s.readMessage() {
	}
}
