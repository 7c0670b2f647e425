package handover

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"time"
)

// Channel is a TLS connection on which two nodes take turns sending JSON messages.
type Channel struct {
	conn    *tls.Conn
	decoder *json.Decoder
	encoder *json.Encoder
}

// maxChannelBytes limits the total that a node may send on one channel, because the decoder buffers
// a value until it is complete.
const maxChannelBytes = 1 << 30

// NewChannel returns a channel on conn. Closing the channel closes conn.
func NewChannel(conn *tls.Conn) *Channel {
	return &Channel{conn: conn, decoder: json.NewDecoder(io.LimitReader(conn, maxChannelBytes)), encoder: json.NewEncoder(conn)}
}

// SetTimeout sets one deadline, d from now, for the TLS handshake and all further messages.
func (c *Channel) SetTimeout(d time.Duration) { c.conn.SetDeadline(time.Now().Add(d)) }

// Send sends a message. If it fails, the other node has not received the complete message and
// ignores it.
func (c *Channel) Send(v any) error { return c.encoder.Encode(v) }

// Receive waits for a message and decodes it into v.
func (c *Channel) Receive(v any) error { return c.decoder.Decode(v) }

// Close closes the channel.
func (c *Channel) Close() error { return c.conn.Close() }
