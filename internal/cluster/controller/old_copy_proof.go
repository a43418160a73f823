package controller

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"chronik/internal/base/vfs"
)

// The cluster does not keep the proof that a directory is an old copy. A new leader does not know
// what the node had acknowledged, and a new registration replaces the one that the directory lacks.
// A supervisor that restarts the node again and again would find such a moment. So the node writes
// the proof into a file, and no process starts while that file exists.
//
// The operator may know better. After a rollback of all nodes, the proof is about a history that
// was given up, and it is enough to delete the file. A running cluster would repeat the proof. But
// a node without its mark expects to have lost anything, and is refilled (refill.go). So deleting
// both files accepts the copy.

// oldCopy is an ErrOldCopy.
type oldCopy struct {
	dir   string // of the metadata WAL
	proof string
}

func proofName(dir string) string { return dir + ".old-copy" }

func (e *oldCopy) Unwrap() error { return ErrOldCopy }

func (e *oldCopy) Error() string {
	return fmt.Sprintf("%v: %s, which is missing in %s. If the node has moved to another machine, leave this one "+
		"stopped. If most voters have their current data, move the data directory aside and keep it, and start the "+
		"node again, with another node in cluster.voters or cluster.join: it copies every partition that has "+
		"another replica, and any other needs `chronik cluster elect --unclean`. "+
		"If you have since rolled back all nodes, delete %s. "+
		"To serve from this copy, first start all other nodes, and let them elect a controller if they can. "+
		"Then also delete %s: newer records that no running node has are lost",
		ErrOldCopy, e.proof, path.Dir(e.dir), proofName(e.dir), markName(e.dir))
}

// keepProof stores the proof of an ErrOldCopy durably. It ignores other errors.
func (l *loop) keepProof(err error) {
	e, ok := errors.AsType[*oldCopy](err)
	if !ok {
		return
	}
	name := proofName(e.dir)
	err = vfs.ReplaceFile(l.o.FS, name, []byte(e.proof+"\n"))
	if vfs.Temporary(err) { // a full disk may have room for an empty file
		err = vfs.ReplaceFile(l.o.FS, name, nil)
	}
	if err != nil {
		l.o.Logger.Error("cannot record that the data directory is an old copy; do not start the node on it again",
			"file", name, "error", err)
	}
}

// CheckOldCopy returns ErrOldCopy if an earlier process has stopped with it. dir is Options.Dir.
// Call it before the node answers other nodes, which would take it for the intact one.
func CheckOldCopy(fsys vfs.FS, dir string) error {
	content, err := vfs.ReadFile(fsys, proofName(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check whether the data directory is an old copy: %w", err)
	}
	proof := strings.TrimSpace(string(content))
	if proof == "" {
		proof = "this node has acknowledged newer metadata"
	}
	return &oldCopy{dir, "an earlier start has found that " + proof}
}
