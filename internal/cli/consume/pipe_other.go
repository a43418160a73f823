//go:build !linux || portable

package consume

import (
	"os"
	"time"
)

// drained returns true: on this operating system, a writer cannot tell what a pipe still holds.
func drained(*os.File, time.Duration) (empty bool, err error) { return true, nil }
