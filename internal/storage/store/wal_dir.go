package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"strings"

	"chronik/internal/base/vfs"
)

// With wal.dir, a node's records are in two directories, and either one can be unmounted, replaced
// or restored without the other. So they name each other: the identity has the WAL's path and a
// random ID, and the WAL's directory has that ID in its owner file. This file finds the WAL,
// wal_marks.go checks that both directories have the same age, and wal_move.go moves the WAL.

const (
	// WALOwnerName is the name of the file that says whose WAL a directory has.
	WALOwnerName = "wal.owner"
	walLockName  = "wal.lock"
)

// walPlace says where a node's WAL is. The zero value means in the data directory.
type walPlace struct {
	id  [16]byte // random, chosen at each move
	dir string   // absolute
	// former is the directory that the WAL has left, until its files are removed; walDir stands for
	// the one in the data directory.
	former string
}

// walOwner is the content of the owner file (format-node.md).
type walOwner struct {
	id        [16]byte // walPlace.id
	directory [16]byte // Identity.Directory
	node      int32
	dataDir   string // absolute
}

var ownerFormat = vfs.Format{Magic: "CHRNWOWN", Version: 1, HeaderSize: 8 + 2 + 16 + 16 + 4, Order: binary.LittleEndian}

func (o walOwner) encode() []byte {
	b := append(ownerFormat.Begin(len(o.dataDir)), o.id[:]...)
	b = append(b, o.directory[:]...)
	b = binary.LittleEndian.AppendUint32(b, uint32(o.node))
	return ownerFormat.Seal(append(b, o.dataDir...))
}

func decodeOwner(b []byte) (*walOwner, error) {
	c, err := ownerFormat.Open(b)
	if err != nil {
		return nil, err
	}
	return &walOwner{id: c.ID(), directory: c.ID(), node: c.Int32(), dataDir: string(c.Rest())}, nil
}

// layout has the directories of a node.
type layout struct {
	fs      vfs.FS
	data    string
	dataAbs string
	inside  string // the WAL's directory without wal.dir
	wanted  string // the WAL's directory according to the configuration
}

// newLayout resolves the settings data and wal.dir.
func newLayout(fsys vfs.FS, data, setting string) (l layout, err error) {
	inside := path.Join(data, walDir)
	l = layout{fs: fsys, data: data, inside: inside, wanted: inside}
	if l.dataAbs, err = filepath.Abs(data); err != nil || setting == "" {
		return l, err
	}
	if l.wanted, err = filepath.Abs(setting); err != nil {
		return l, err
	}
	if strings.HasPrefix(l.wanted+"/", l.dataAbs+"/") {
		return l, fmt.Errorf("wal.dir=%s is within the data directory %s: name a directory outside it, or remove the setting", setting, data)
	}
	return l, nil
}

// owner reads the owner file of a directory; nil if there is none.
func (l layout) owner(dir string) (*walOwner, error) {
	name := path.Join(dir, WALOwnerName)
	b, err := vfs.ReadFile(l.fs, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the WAL directory: %w", err)
	}
	o, err := decodeOwner(b)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w. %s", name, err, l.ifLost())
	}
	return o, nil
}

// find returns the directory that has the node's WAL. That need not be the recorded one: the disk
// may have a new mount point, and a backup may have the WAL within the data directory.
func (l layout) find(id Identity) (string, error) {
	recorded := id.wal.dir
	if recorded == "" {
		return l.inside, nil
	}
	var foreign error
	for _, dir := range []string{l.wanted, l.inside, recorded} {
		o, err := l.owner(dir)
		switch {
		case err != nil:
			return "", err
		case o == nil:
		case o.id != id.wal.id:
			foreign = l.foreign(dir, o, id)
		case dir != l.wanted && dir != l.inside && o.dataDir != l.dataAbs:
			// A copy of a data directory must not take the WAL away from the original.
			return "", fmt.Errorf("the data directory %s was copied or moved from %s, whose WAL is in %s: "+
				"copy that WAL directory to %s, or name the right one with wal.dir (--wal-dir for `chronik log`)", l.data, o.dataDir, dir, l.inside)
		default:
			return dir, nil
		}
	}
	state := "is empty, or lacks the file " + WALOwnerName
	if _, err := l.fs.Stat(recorded); err != nil {
		state = "is missing"
	}
	absent := fmt.Errorf("the WAL directory %s %s, and may have acknowledged records: "+
		"mount its disk, or name its new path with wal.dir (--wal-dir for `chronik log`)", recorded, state)
	return "", fmt.Errorf("%w. %s", cmp.Or(foreign, absent), l.ifLost())
}

// foreign explains why a WAL directory is not the one that an identity names.
func (l layout) foreign(dir string, o *walOwner, id Identity) error {
	whose := "another data directory of this node, which was replaced or is not mounted"
	switch {
	case o.directory == id.Directory:
		whose = "an older or newer copy of this data directory"
	case o.node != id.NodeID:
		whose = "another node"
	}
	return fmt.Errorf("the WAL directory %s belongs to %s (node.id %d, data in %s): check wal.dir and the mounts of both disks; "+
		"only after `chronik log reset-wal`, or if that data directory is gone for good, move the files in %s aside",
		dir, whose, o.node, o.dataDir, dir)
}
