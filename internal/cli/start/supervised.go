package start

import (
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

// watchParent returns a channel that is closed when the parent has ended, which closes the pipe of
// standard input. The command then gets no other input.
func watchParent(cmd *cobra.Command) <-chan struct{} {
	orphaned := make(chan struct{})
	// Earlier releases of chronik dev pass no pipe, and may restart a node with a newer binary.
	if info, err := os.Stdin.Stat(); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		return orphaned
	}
	cmd.SetIn(strings.NewReader(""))
	go func() {
		defer close(orphaned)
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the pipe, too
	}()
	return orphaned
}
