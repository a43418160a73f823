package cli

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"syscall"
)

// checkedOutput is the standard output of commands. It remembers a failed write, so that no command
// succeeds with a part of its output missing.
type checkedOutput struct {
	to  io.Writer
	err atomic.Pointer[error] // the first error
}

func (o *checkedOutput) Write(b []byte) (int, error) {
	n, err := o.to.Write(b)
	if err != nil && !errors.Is(err, syscall.EPIPE) { // a reader like head has read enough
		o.err.CompareAndSwap(nil, new(err))
	}
	return n, err
}

func (o *checkedOutput) failure() error {
	if err := o.err.Load(); err != nil {
		return fmt.Errorf("the output is incomplete: %w", *err)
	}
	return nil
}

// unchecked returns the standard output itself, for nodes: their exit code says how they stopped.
func unchecked(w io.Writer) io.Writer {
	if o, ok := w.(*checkedOutput); ok {
		return o.to
	}
	return w
}
