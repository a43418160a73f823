package output

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
)

// Note prints a message that is not an error.
func Note(cmd *cobra.Command, format string, args ...any) {
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "chronik: "+format+"\n", args...)
}

// Printf prints to the command's standard output.
func Printf(cmd *cobra.Command, format string, args ...any) error {
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format, args...)
	return err
}

// Println prints a line to the command's standard output.
func Println(cmd *cobra.Command, args ...any) error {
	_, err := fmt.Fprintln(cmd.OutOrStdout(), args...)
	return err
}

// Lines prints lines until a write fails, and keeps the error.
type Lines struct {
	W   io.Writer
	Err error
}

// Printf prints one or more lines, without their control characters, and adds the last newline.
func (p *Lines) Printf(format string, args ...any) {
	for line := range strings.SplitSeq(fmt.Sprintf(format, args...), "\n") {
		if p.Err == nil {
			_, p.Err = fmt.Fprintln(p.W, Printable(line))
		}
	}
}

// Table prints a table, as the function [Table] does.
func (p *Lines) Table(header []string, rows [][]string) {
	if p.Err == nil {
		p.Err = Table(p.W, header, rows)
	}
}

// Checked is the standard output of commands. It remembers a failed write, so that no command
// succeeds with a part of its output missing.
type Checked struct {
	To  io.Writer
	err atomic.Pointer[error] // the first error
}

func (o *Checked) Write(b []byte) (int, error) {
	n, err := o.To.Write(b)
	if err != nil && !errors.Is(err, syscall.EPIPE) { // a reader like head has read enough
		o.err.CompareAndSwap(nil, new(err))
	}
	return n, err
}

// Failure returns the error of the first write that failed, or nil.
func (o *Checked) Failure() error {
	if err := o.err.Load(); err != nil {
		return fmt.Errorf("the output is incomplete: %w", *err)
	}
	return nil
}

// Unchecked returns the standard output itself, for nodes: their exit code says how they stopped.
func Unchecked(w io.Writer) io.Writer {
	if o, ok := w.(*Checked); ok {
		return o.To
	}
	return w
}
