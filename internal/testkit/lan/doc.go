// Package lan provides a local network for tests: hosts in network namespaces, connected by one
// switch. Tests can inject and repair faults, and observe which node owns an address, what a client
// sees, and which packets are sent. It needs Linux, root and ip(8).
//
// Nothing outlives the test process: namespaces are kept alive only by file descriptors, and child
// processes die with their parent.
package lan
