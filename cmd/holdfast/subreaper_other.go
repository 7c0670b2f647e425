//go:build !linux

package main

// becomeSubreaper does nothing, because the data path runs only on Linux.
func becomeSubreaper() {}
