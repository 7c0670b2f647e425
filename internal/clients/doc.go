// Package clients contains programs that connect through holdfast using popular client libraries
// with their default options. Its tests check that no library's handshake keeps its clients off the
// shared connections, and that libraries in Sentinel mode work with the Sentinel endpoint.
package clients
