package store

import (
	"errors"
	"fmt"
	"io"
	"math"
	"path"

	"chronik/internal/base/vfs"
)

// refillAdvice is the next step for a member of a cluster that cannot start with its files.
const refillAdvice = "move the data directory aside, and the WAL directory if wal.dir is set, and start the node again: " +
	"it copies every partition that has another replica"

// errDamaged marks a small file whose content is lost.
var errDamaged = errors.New("the file is damaged, or unreadable until its disk is mounted again")

// readSmall reads and decodes a file in the data directory. If the file is damaged, the error names
// the next step.
func readSmall[T any](fsys vfs.FS, dir, base string, decode func([]byte) (T, error)) (v T, err error) {
	name := path.Join(dir, base)
	file, err := fsys.Open(name)
	if err != nil {
		return v, err
	}
	defer file.Close()
	// Carried records may exceed the limit of vfs.ReadFile.
	b, err := io.ReadAll(io.NewSectionReader(file, 0, math.MaxInt64))
	if err == nil {
		v, err = decode(b)
	} else if !vfs.Unreadable(err) {
		return v, err
	}
	if err == nil {
		return v, nil
	}
	if errors.As(err, new(*vfs.VersionError)) {
		return v, fmt.Errorf("%s: %w; start the release that last ran on this directory", name, err)
	}
	remedy := fromBackup
	if base == checkpointName {
		remedy = "If it stays so, " + resetAdvice(dir)
	}
	return v, fmt.Errorf("%s: %w: %w. %s", name, err, errDamaged, remedy)
}

// fromBackup has the next steps after the loss of a file that a start needs.
const fromBackup = "In a cluster, " + refillAdvice + ". A single node needs its whole data directory from a backup"

// resetAdvice has the next steps after the loss of the WAL or the checkpoint.
func resetAdvice(dir string) string {
	return "run `chronik log reset-wal " + dir + "`. Or, in a cluster whose other nodes are intact, " + refillAdvice
}

// ifLost is the last sentence of errors about an unusable WAL directory.
func (l layout) ifLost() string {
	return "If the WAL is lost for good, " + resetAdvice(l.data)
}
