// Package linearizability tests with Porcupine that clients of two holdfasts with consistency:
// strong and acknowledge: all see what they would see on one Redis that never fails.
package linearizability
