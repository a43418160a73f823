package dev

import (
	"errors"
	"io/fs"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"chronik/internal/base/config"
	"chronik/internal/cli/output"
)

// fitImage adapts the defaults to the container image, if the command runs there. The image's user
// cannot write to the working directory, so the data goes to the image's volume.
func (d *devFlags) fitImage(cmd *cobra.Command) {
	volume := os.Getenv(config.EnvImageData)
	if volume == "" {
		return
	}
	if !cmd.Flags().Changed("data") && cannotCreate(d.plan.Dir) {
		d.plan.Dir = volume
	}
	if !d.plan.AllInterfaces {
		output.Note(cmd, "the nodes listen on the loopback interface; for published ports, add --all-interfaces")
	}
}

// cannotCreate reports whether dir is missing from a working directory that is not writable.
func cannotCreate(dir string) bool {
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrNotExist) && unix.Access(".", unix.W_OK) != nil
}
