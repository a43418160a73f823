package output

import (
	"io"

	"github.com/spf13/cobra"
)

// Advise is like [Note], for a tip that reports nothing wrong with the command's input or result.
// It prints only for a person, because cron mails whatever a job writes to standard error.
func Advise(cmd *cobra.Command, format string, args ...any) {
	if IsAttended(cmd.ErrOrStderr()) {
		Note(cmd, format, args...)
	}
}

// Attended is a writer whose text a person will read, such as a buffer in front of a terminal.
type Attended struct{ io.Writer }

// IsAttended reports whether w is a terminal, or [Attended].
func IsAttended(w io.Writer) bool {
	if c, ok := w.(Clean); ok {
		w = c.To
	}
	_, attended := w.(Attended)
	return attended || IsTerminal(w)
}
