package handover

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"time"
)

// Channel connects two nodes, which send JSON in turns.
type Channel struct {
	conn    *tls.Conn
	decoder *json.Decoder
	encoder *json.Encoder
}

// maxChannelBytes bounds what a node may send on one channel, in bytes: the decoder stores a value
// until it is complete.
const maxChannelBytes = 1 << 30

// Over creates a channel on a connection. Close closes the connection.
func Over(conn *tls.Conn) *Channel {
	return &Channel{conn: conn, decoder: json.NewDecoder(io.LimitReader(conn, maxChannelBytes)), encoder: json.NewEncoder(conn)}
}

// Within sets a time limit for all further messages and the TLS handshake.
func (c *Channel) Within(d time.Duration) { c.conn.SetDeadline(time.Now().Add(d)) }

// Say sends a message. After an error, the other node has not received the complete message,
// and ignores it.
func (c *Channel) Say(v any) error { return c.encoder.Encode(v) }

// Hear waits for a message.
func (c *Channel) Hear(v any) error { return c.decoder.Decode(v) }

// Close closes the channel.
func (c *Channel) Close() error { return c.conn.Close() }
