package resp

// ProtocolError describes a request that Redis rejects by sending Text and closing the connection.
type ProtocolError struct{ reason string }

// The messages match those of Redis.
var (
	errMultibulkHeaderTooLong = &ProtocolError{"too big mbulk count string"}
	errMultibulkLength        = &ProtocolError{"invalid multibulk length"}
	errMultibulkAuth          = &ProtocolError{"unauthenticated multibulk length"}
	errBulkHeaderTooLong      = &ProtocolError{"too big bulk count string"}
	errBulkLength             = &ProtocolError{"invalid bulk length"}
	errBulkAuth               = &ProtocolError{"unauthenticated bulk length"}
	errInlineTooLong          = &ProtocolError{"too big inline request"}
	errUnbalancedQuotes       = &ProtocolError{"unbalanced quotes in request"}

	// errCRLF comes from Valkey (7.2.14, 8.0.11, 9.0.6 and later). Redis skips the two bytes after
	// a bulk string and the byte after a CR without checking them. Forwarding such a request to
	// Valkey would close a connection that other clients share.
	errCRLF = &ProtocolError{"invalid CRLF in request"}
)

// expectedDollar returns the error for an argument that starts with got instead of '$'. Like Redis,
// it replaces a line break with a space, so that the error reply stays on one line.
func expectedDollar(got byte) *ProtocolError {
	if got == '\r' || got == '\n' {
		got = ' '
	}
	return &ProtocolError{"expected '$', got '" + string([]byte{got}) + "'"}
}

// Error returns the Redis error message without the "ERR" prefix.
func (e *ProtocolError) Error() string { return "Protocol error: " + e.reason }

// Text returns the complete error reply that Redis sends, including CRLF.
func (e *ProtocolError) Text() string { return "-ERR Protocol error: " + e.reason + "\r\n" }

// ReplyError describes a malformed reply. The connection is out of sync, or the peer does not speak
// RESP.
type ReplyError struct{ reason string }

func (e *ReplyError) Error() string { return "malformed reply: " + e.reason }

var (
	errBulkEnd     = &ReplyError{"bulk string does not end with CRLF"}
	errLineEnd     = &ReplyError{"missing LF after CR in a length line"}
	errLineTooLong = &ReplyError{"line too long"}
)
