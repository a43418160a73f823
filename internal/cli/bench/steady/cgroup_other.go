//go:build !linux || portable

package steady

import (
	"errors"
	"os"
)

func writePages(f *os.File) error { return f.Sync() }

func inCgroup(string, func() error) error { return errors.ErrUnsupported }
