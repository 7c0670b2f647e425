//go:build !linux

package daemon

// becomeSubreaper does nothing, because the data path runs only on Linux.
func becomeSubreaper() {}
