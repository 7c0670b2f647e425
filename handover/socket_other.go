//go:build !linux

package handover

import "errors"

var errUnsupported = errors.New("migrating connections requires Linux")

// Established reports false: only Linux can migrate connections.
func Established(int) bool { return false }

// Freeze always fails.
func Freeze(int) (Socket, error) { return Socket{}, errUnsupported }

// Thaw always fails.
func Thaw(int) error { return errUnsupported }

// Restore always fails.
func (*Socket) Restore() (int, error) { return -1, errUnsupported }
