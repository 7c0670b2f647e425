//go:build !linux

// Command bench compares holdfast with other Redis proxies. It requires Linux, for epoll, /proc and
// the CPU clocks of other processes.
package main

import (
	"fmt"
	"os"
)

func main() {
	fmt.Fprintln(os.Stderr, "bench: runs on Linux only")
	os.Exit(2)
}
