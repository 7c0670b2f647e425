// Package guide tests the failure scenarios that guides to Redis with a virtual address describe,
// on two nodes with a witness and on three nodes. Each node is a network namespace that runs Redis,
// Sentinel and holdfast with the example files in deploy. The tests need Linux, root and ip(8).
package guide
