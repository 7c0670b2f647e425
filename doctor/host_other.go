//go:build !linux

package doctor

import (
	"errors"
	"syscall"
)

func enableFreeBind(string, string, syscall.RawConn) error {
	return errors.New("virtual addresses need Linux")
}
