//go:build !linux

package main

// becomeSubreaper is not needed: the data path exists only on Linux.
func becomeSubreaper() {}
