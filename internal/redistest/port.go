package redistest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
)

// Ports are taken below Linux' ephemeral range (32768 and up), so that no
// outgoing connection of anybody sits on the port of a node that is down. Each
// process takes its ports from a block of its own: two that choose at the same
// time would choose the same ones.
const (
	minPort       = 10000
	numPortBlocks = 44
	portBlockSize = 500
)

// reservePortBlock listens on the first port of this process' block until the process ends,
// which keeps others out.
var reservePortBlock = sync.OnceValues(func() (net.Listener, error) {
	for _, n := range rand.Perm(numPortBlocks) {
		if l, err := listenAt(minPort + n*portBlockSize); err == nil {
			return l, nil
		}
	}
	return nil, fmt.Errorf("all %d blocks of loopback ports from %d on are in use", numPortBlocks, minPort)
})

// portCounter counts the ports that were given. They go round, so that none is given to
// two nodes that have not started yet.
var portCounter atomic.Uint32

// FreePort returns a TCP port of 127.0.0.1 that nobody listens on and that this
// process was not given lately. A program that is no test may take it before its use.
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
