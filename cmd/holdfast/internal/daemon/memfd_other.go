//go:build !linux

package daemon

import (
	"errors"
	"os"
)

func newMemoryFile(string) (*os.File, error) { return nil, errors.ErrUnsupported }
