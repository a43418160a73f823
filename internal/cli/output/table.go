package output

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"golang.org/x/text/width"
)

// JSON writes v as indented JSON.
func JSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// Table writes a header and rows in aligned columns. An empty cell before other cells is "-",
// so that programs can split the lines.
func Table(w io.Writer, header []string, rows [][]string) error {
	var widths []int
	lines := make([][]string, 0, len(rows)+1)
	for _, row := range append([][]string{header}, rows...) {
		end := len(row)
		for end > 0 && row[end-1] == "" {
			end--
		}
		line := make([]string, end)
		for i := range line {
			line[i] = cellOf(row[i])
			if i == len(widths) {
				widths = append(widths, 0)
			}
			if i < end-1 {
				widths[i] = max(widths[i], columnsOf(line[i]))
			}
		}
		lines = append(lines, line)
	}
	var out strings.Builder
	for _, line := range lines {
		for i, text := range line {
			out.WriteString(text)
			if i < len(line)-1 {
				out.WriteString(strings.Repeat(" ", widths[i]-columnsOf(text)+2))
			}
		}
		out.WriteByte('\n')
	}
	_, err := io.WriteString(w, out.String())
	return err
}

// Row returns the cells of a table's row, in their default formats.
func Row(cells ...any) []string {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = fmt.Sprint(cell)
	}
	return row
}

var oneLine = strings.NewReplacer("\n", " ", "\t", " ")

func cellOf(text string) string {
	if text == "" {
		return "-"
	}
	return Printable(oneLine.Replace(text))
}

// columnsOf returns the width of a text on a terminal: Chinese characters take two columns,
// combining ones none.
func columnsOf(text string) int {
	n := 0
	for _, r := range text {
		switch {
		case r < utf8.RuneSelf:
			n++
		case unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf):
		case width.LookupRune(r).Kind() == width.EastAsianWide, width.LookupRune(r).Kind() == width.EastAsianFullwidth:
			n += 2
		default:
			n++
		}
	}
	return n
}

// Printable replaces control characters, so that names and log lines cannot control the terminal.
func Printable(line string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\t' {
			return '?'
		}
		return r
	}, line)
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w any) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	if info, err := f.Stat(); err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ) // /dev/null has no window size
	return err == nil
}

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

// Unchecked returns standard output without the check. Nodes use it, because a failed write must
// not change their exit code.
func Unchecked(w io.Writer) io.Writer {
	if o, ok := w.(*Checked); ok {
		return o.To
	}
	return w
}
