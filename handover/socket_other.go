//go:build !linux

package handover

import "errors"

var errUnsupported = errors.New("moving connections needs Linux")

// Established is false: there is nothing that Freeze can take.
func Established(int) bool { return false }

// Freeze fails.
func Freeze(int) (Socket, error) { return Socket{}, errUnsupported }

// Thaw fails.
func Thaw(int) error { return errUnsupported }

// Make fails.
func (*Socket) Make() (int, error) { return -1, errUnsupported }
