package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// ErrOtherNode means that the data directory has another node.id than the configuration.
var ErrOtherNode = errors.New("use another data directory, or restore node.id")

// Identity is the content of the file "node" (format-node.md).
type Identity struct {
	Directory [16]byte // random, chosen when the directory is created, so a wiped disk gets a new ID
	NodeID    int32
	ClusterID string // empty before a cluster is formed or joined
	wal       walPlace
}

const (
	clusterIDMax  = 255
	nodeFixedSize = 8 + 4 + 16 + 4 + 2
)

var nodeFormat = vfs.Format{Magic: "CHRNNODE", Version: 1, HeaderSize: nodeFixedSize, Order: binary.LittleEndian}

// placedFormat adds the WAL's place. Releases that would look for the WAL in the data directory
// refuse its version.
var placedFormat = vfs.Format{Magic: nodeFormat.Magic, Version: 2, HeaderSize: nodeFixedSize, Order: binary.LittleEndian}

func (id Identity) encode() []byte {
	format := &nodeFormat
	if id.wal != (walPlace{}) {
		format = &placedFormat
	}
	b := append([]byte(nil), format.Magic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(format.Version))
	b = append(b, id.Directory[:]...)
	b = binary.LittleEndian.AppendUint32(b, uint32(id.NodeID))
	if format == &placedFormat {
		b = append(b, id.wal.id[:]...)
		b = appendText(b, id.wal.dir)
		b = appendText(b, id.wal.former)
	}
	return format.Seal(appendText(b, id.ClusterID))
}

func appendText(b []byte, text string) []byte {
	return append(binary.LittleEndian.AppendUint16(b, uint16(len(text))), text...)
}

func decodeIdentity(b []byte) (id Identity, err error) {
	format := &placedFormat
	if nodeFormat.Check(b) == nil {
		format = &nodeFormat
	}
	c, err := format.Open(b)
	if err != nil {
		return id, err
	}
	c.Skip(2)
	id.Directory, id.NodeID = c.ID(), c.Int32()
	if format == &placedFormat {
		id.wal.id = c.ID()
		id.wal.dir = string(c.Bytes(int(c.Uint16())))
		id.wal.former = string(c.Bytes(int(c.Uint16())))
	}
	if n := int(c.Uint16()); n != c.Len() {
		return id, fmt.Errorf("cluster ID of %d bytes does not fit a file of %d bytes", n, len(b))
	}
	id.ClusterID = string(c.Rest())
	return id, c.Err()
}

func readIdentity(fsys vfs.FS, dir string) (Identity, error) {
	return readSmall(fsys, dir, IdentityName, decodeIdentity)
}

func writeIdentity(fsys vfs.FS, dir string, id Identity) error {
	return vfs.ReplaceFile(fsys, path.Join(dir, IdentityName), id.encode())
}

// openIdentity reads the identity, or creates one for a new directory.
func (s *Store) openIdentity() (Identity, error) {
	id, err := readIdentity(s.o.FS, s.o.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return s.createIdentity()
	}
	if errors.Is(err, errDamaged) && s.o.Recall != nil {
		id, err = s.restoreIdentity(err)
	}
	if err == nil && s.o.Unused != nil && s.hasNoPartitions() && s.o.Unused(id) {
		id = Identity{Directory: kafka.NewUUID(), NodeID: s.o.NodeID, wal: id.wal}
		return id, writeIdentity(s.o.FS, s.o.Dir, id)
	}
	if err == nil && id.NodeID != s.o.NodeID {
		err = fmt.Errorf("%s belongs to node.id %d, but this node has node.id %d: %w", s.o.Dir, id.NodeID, s.o.NodeID, ErrOtherNode)
	}
	return id, err
}

// restoreIdentity writes a damaged identity again. It returns cause unless other files prove all
// its parts.
func (s *Store) restoreIdentity(cause error) (Identity, error) {
	id := s.o.Recall()
	if id == nil {
		return Identity{}, cause
	}
	l := s.layout
	if absent(l.fs, path.Join(l.data, markName), nil) == nil { // the WAL is outside
		owner, _ := l.owner(l.wanted)
		m, _ := l.mark(l.wanted) // an unfinished copy has none
		if owner == nil || owner.directory != id.Directory || m.stamp == 0 {
			return *id, cause
		}
		id.wal = walPlace{id: owner.id, dir: l.wanted}
	}
	s.o.Logger.Warn("restoring the damaged file node; check the disk")
	return *id, writeIdentity(l.fs, l.data, *id)
}

// hasNoPartitions reports whether the checkpoint and the directories are known to have no
// partition. The WAL may still have one, which only the metadata can rule out.
func (s *Store) hasNoPartitions() bool {
	found, err := anyOf(s.o.FS, s.o.Dir, partitionsDir)
	if err != nil || found != "" {
		return false
	}
	for _, dir := range []string{damagedDir, keptDir} {
		if _, err := s.o.FS.Stat(path.Join(s.o.Dir, dir)); !errors.Is(err, fs.ErrNotExist) {
			return false
		}
	}
	c, err := readCheckpoint(s.o.FS, s.o.Dir)
	return err == nil && len(c.partitions) == 0
}

func (s *Store) createIdentity() (Identity, error) {
	id := Identity{Directory: kafka.NewUUID(), NodeID: s.o.NodeID}
	// The identity is the first durable file of a directory, so if other files exist, it was lost.
	found, err := anyOf(s.o.FS, s.o.Dir, checkpointName, walDir, metadataDir, partitionsDir)
	if err != nil {
		return id, err
	}
	if found != "" {
		return id, missing(path.Join(s.o.Dir, IdentityName), found)
	}
	// If wal.dir has a WAL, the data disk may not be mounted. Leave no identity on its mount point.
	if s.o.Config.WALDir != "" {
		if err := s.claimTarget(id); err != nil {
			return id, err
		}
	}
	return id, writeIdentity(s.o.FS, s.o.Dir, id)
}

// SetClusterID durably sets the cluster that the directory belongs to. It refuses to change it.
func (s *Store) SetClusterID(id string) error {
	now := s.Identity()
	if now.ClusterID == id {
		return nil
	}
	if now.ClusterID != "" {
		return s.errorf("belongs to cluster %s, not to %s", now.ClusterID, id)
	}
	return s.ReplaceClusterID(id)
}

// ReplaceClusterID durably moves the directory to another cluster, for a recovery from a lost
// majority.
func (s *Store) ReplaceClusterID(id string) error {
	now := s.Identity()
	if len(id) > clusterIDMax {
		return s.errorf("cluster ID has %d bytes, at most %d are allowed", len(id), clusterIDMax)
	}
	now.ClusterID = id
	if err := writeIdentity(s.o.FS, s.o.Dir, now); err != nil {
		return err
	}
	s.mu.Lock()
	s.identity = now
	s.mu.Unlock()
	return nil
}
