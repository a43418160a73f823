//go:build !linux

package lab

import "os"

func datasync(f *os.File) error { return f.Sync() }
