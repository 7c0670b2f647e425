package redistest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
)

// Ports are allocated below Linux's ephemeral range (32768 and up), so that no outgoing connection
// can take the port of a stopped node. Each process allocates from its own block, so that
// concurrent processes do not pick the same ports.
const (
	minPort       = 10000
	numPortBlocks = 44
	portBlockSize = 500
)

// reservePortBlock claims a block of ports by listening on its first port until the process exits.
var reservePortBlock = sync.OnceValues(func() (net.Listener, error) {
	for _, n := range rand.Perm(numPortBlocks) {
		if l, err := listenAt(minPort + n*portBlockSize); err == nil {
			return l, nil
		}
	}
	return nil, fmt.Errorf("all %d blocks of loopback ports starting at %d are in use", numPortBlocks, minPort)
})

// portCounter cycles through the block, so that two nodes that have not started yet never get the
// same port.
var portCounter atomic.Uint32

// FreePort returns an unused TCP port of 127.0.0.1 that it has not returned recently. An unrelated
// process may still take the port before it is used.
func FreePort() (int, error) {
	block, err := reservePortBlock()
	if err != nil {
		return 0, err
	}
	for range portBlockSize {
		port := block.Addr().(*net.TCPAddr).Port + 1 + int(portCounter.Add(1)%(portBlockSize-1))
		if l, err := listenAt(port); err == nil {
			return port, l.Close()
		}
	}
	return 0, errors.New("no free loopback port")
}

func listenAt(port int) (net.Listener, error) {
	return net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
}
