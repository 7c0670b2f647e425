// Package clients contains programs that connect through holdfast using popular client libraries
// with their default options. Its tests check that no library's handshake keeps its clients off the
// shared connections, that libraries in Sentinel mode work with the Sentinel endpoint, and that job
// queues, locks and pools lose nothing in a switchover, a reload or a crash.
package clients
