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

// Identity is the content of the file "node" (docs/internals/format/node.md).
type Identity struct {
	Directory [16]byte // random, chosen when the directory is created, so a wiped disk gets a new ID
	NodeID    int32
	ClusterID string // empty before a cluster is formed or joined
}

const (
	clusterIDMax  = 255
	nodeFixedSize = 8 + 4 + 16 + 4 + 2
)

var nodeFormat = vfs.Format{Magic: "CHRNNODE", Version: 1, HeaderSize: nodeFixedSize, Order: binary.LittleEndian}

func (id Identity) encode() []byte {
	b := append([]byte(nil), nodeFormat.Magic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(nodeFormat.Version))
	b = append(b, id.Directory[:]...)
	b = binary.LittleEndian.AppendUint32(b, uint32(id.NodeID))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(id.ClusterID)))
	b = append(b, id.ClusterID...)
	return nodeFormat.Seal(b)
}

func decodeIdentity(b []byte) (id Identity, err error) {
	c, err := nodeFormat.Open(b)
	if err != nil {
		return id, err
	}
	c.Skip(2)
	id.Directory, id.NodeID = c.ID(), c.Int32()
	if n := int(c.Uint16()); n != c.Len() {
		return id, fmt.Errorf("cluster ID of %d bytes does not fit a file of %d bytes", n, len(b))
	}
	id.ClusterID = string(c.Rest())
	return id, nil
}

// openIdentity reads the identity, or creates one for a new directory.
func openIdentity(fsys vfs.FS, dir string, nodeID int32) (Identity, error) {
	name := path.Join(dir, IdentityName)
	b, err := vfs.ReadFile(fsys, name)
	if errors.Is(err, fs.ErrNotExist) {
		// The identity is the first durable file of a directory, so if other files exist, it was
		// lost.
		found, err := anyOf(fsys, dir, checkpointName, walDir, metadataDir, partitionsDir)
		if err == nil && found != "" {
			err = missing(name, found)
		}
		if err != nil {
			return Identity{}, err
		}
		id := Identity{Directory: kafka.NewUUID(), NodeID: nodeID}
		return id, vfs.ReplaceFile(fsys, path.Join(dir, IdentityName), id.encode())
	}
	if err != nil {
		return Identity{}, err
	}
	id, err := decodeIdentity(b)
	if err != nil {
		return id, fmt.Errorf("%s: %w", name, err)
	}
	if id.NodeID != nodeID {
		return id, fmt.Errorf("%s belongs to node.id %d, but this node has node.id %d: use another data directory, or restore node.id", dir, id.NodeID, nodeID)
	}
	return id, nil
}

// SetClusterID durably sets the cluster that the directory belongs to. It cannot be changed
// afterwards.
func (s *Store) SetClusterID(id string) error {
	s.mu.Lock()
	now := s.identity
	s.mu.Unlock()
	if now.ClusterID == id {
		return nil
	}
	if now.ClusterID != "" {
		return s.errorf("belongs to cluster %s, not to %s", now.ClusterID, id)
	}
	if len(id) > clusterIDMax {
		return s.errorf("cluster ID has %d bytes, at most %d are allowed", len(id), clusterIDMax)
	}
	now.ClusterID = id
	if err := vfs.ReplaceFile(s.o.FS, path.Join(s.o.Dir, IdentityName), now.encode()); err != nil {
		return err
	}
	s.mu.Lock()
	s.identity = now
	s.mu.Unlock()
	return nil
}
