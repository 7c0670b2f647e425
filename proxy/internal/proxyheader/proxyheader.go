// Package proxyheader reads the PROXY protocol header, version 1 or 2, with which a load balancer
// passes on the address of its client.
package proxyheader

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"

	proxyproto "github.com/pires/go-proxyproto"
)

const (
	maxV1Size   = 107 // bytes, from the specification
	v2FixedSize = 16  // signature, version, address family and the length of the rest
	maxV2Size   = v2FixedSize + 4096
)

const v1Signature = "PROXY "

var (
	errMissing  = errors.New("the connection does not begin with a PROXY header")
	errTooLarge = errors.New("the PROXY header is too large")
)

// Read reads one header and nothing after it, so that the rest stays in the socket. It returns the
// client's address, or the zero address if the header has none, as in a health check. The error is
// io.EOF if r ends before the first byte. The caller must set a deadline.
func Read(r io.Reader) (netip.AddrPort, error) {
	raw, err := readRaw(r)
	if err != nil {
		return netip.AddrPort{}, err
	}
	header, err := proxyproto.Read(bufio.NewReaderSize(bytes.NewReader(raw), len(raw)))
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("invalid PROXY header: %w", err)
	}
	source, isTCP := header.SourceAddr.(*net.TCPAddr)
	if header.Command.IsLocal() || !isTCP {
		return netip.AddrPort{}, nil
	}
	return netip.AddrPortFrom(source.AddrPort().Addr().Unmap(), source.AddrPort().Port()), nil
}

// readRaw returns the bytes of a header. The parser cannot read from the socket itself: it reads
// ahead, and rejects a version 1 header that arrives in two parts.
func readRaw(r io.Reader) ([]byte, error) {
	var raw []byte
	for {
		n, err := missingBytes(raw)
		if n == 0 {
			return raw, err
		}
		next := make([]byte, n)
		n, err = io.ReadAtLeast(r, next, 1)
		if err == io.EOF && len(raw) > 0 {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return nil, err
		}
		raw = append(raw, next[:n]...)
	}
}

// missingBytes returns how many more bytes certainly belong to the header that begins with raw. It
// returns 0 if the header is complete or invalid.
func missingBytes(raw []byte) (int, error) {
	mayBeginWith := func(signature []byte) bool { return bytes.HasPrefix(raw, signature) || bytes.HasPrefix(signature, raw) }
	switch {
	case mayBeginWith([]byte(v1Signature)):
		switch {
		case bytes.HasSuffix(raw, []byte("\n")):
			return 0, nil
		case len(raw) >= maxV1Size:
			return 0, errTooLarge
		}
		return max(1, len(v1Signature)-len(raw)), nil
	case !mayBeginWith(proxyproto.SIGV2):
		return 0, errMissing
	case len(raw) < v2FixedSize:
		return v2FixedSize - len(raw), nil
	}
	size := v2FixedSize + int(binary.BigEndian.Uint16(raw[v2FixedSize-2:]))
	if size > maxV2Size {
		return 0, errTooLarge
	}
	return size - len(raw), nil
}

// Begins reports whether a client's first input begins with a header. It must not be handled as a
// command: the reply to version 1 would shift all later replies by one, and the NUL byte in version 2
// makes an inline request that never ends.
func Begins(input []byte) bool {
	rest, isV1 := bytes.CutPrefix(input, []byte(v1Signature))
	return bytes.HasPrefix(input, proxyproto.SIGV2) ||
		isV1 && (bytes.HasPrefix(rest, []byte("TCP4 ")) || bytes.HasPrefix(rest, []byte("TCP6 ")) || bytes.HasPrefix(rest, []byte("UNKNOWN")))
}

// TextUnexpected is the reply to a header from a sender that is not a configured load balancer.
const TextUnexpected = "-ERR holdfast does not accept a PROXY header from this address; see proxy_protocol\r\n"
