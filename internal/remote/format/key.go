package format

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
)

// ID identifies an object. A manifest's ID is derived from its content; other IDs are random.
type ID [16]byte

// String returns 32 hexadecimal digits, as in keys.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

const (
	segmentSuffix  = ".segment"
	manifestSuffix = ".manifest"
	topicsElement  = "/topics/"
)

// ClusterPrefix returns the key prefix of all topics of a cluster.
func ClusterPrefix(cluster string) string { return cluster + topicsElement }

// TransitPrefix returns the key prefix of the objects in which a cluster's replicas send each other
// records (package transit).
func TransitPrefix(clusterID string) string { return "transit/" + clusterID + "/" }

// TopicPrefix returns the key prefix of a topic's objects.
func TopicPrefix(cluster string, topic kafka.TopicID) string {
	return ClusterPrefix(cluster) + topic.Hex() + "/"
}

// PartitionPrefix returns the key prefix of a partition's objects.
func PartitionPrefix(cluster string, p kafka.TopicPartition) string {
	return TopicPrefix(cluster, p.Topic) + strconv.Itoa(int(p.Partition)) + "/"
}

// NewSegmentKey returns a new key for an object with the records in [start, end), written by the
// leader of an epoch.
func NewSegmentKey(cluster string, p kafka.TopicPartition, start, end kafka.Offset, epoch kafka.LeaderEpoch) string {
	var id ID
	_, _ = rand.Read(id[:]) // crypto/rand.Read never fails
	return SegmentKey(cluster, p, start, end, epoch, id)
}

// SegmentKey returns the key of a segment object.
func SegmentKey(cluster string, p kafka.TopicPartition, start, end kafka.Offset, epoch kafka.LeaderEpoch, id ID) string {
	return fmt.Sprintf("%s%020d-%020d-%d-%s%s", PartitionPrefix(cluster, p), start, end, epoch, id, segmentSuffix)
}

// ManifestKey returns the key of a manifest.
func ManifestKey(cluster string, p kafka.TopicPartition, id ID) string {
	return PartitionPrefix(cluster, p) + id.String() + manifestSuffix
}

// Name is a parsed key.
type Name struct {
	Cluster   string
	Partition kafka.TopicPartition
	ID        ID
	Manifest  bool // the key names a manifest; the following fields are set only for segment objects
	Start     kafka.Offset
	End       kafka.Offset
	Epoch     kafka.LeaderEpoch
}

// ParseKey parses the key of a segment object or a manifest; ok is false for every other key.
func ParseKey(key string) (n Name, ok bool) {
	cluster, rest, ok := strings.Cut(key, topicsElement)
	elements := strings.Split(rest, "/")
	if !ok || len(elements) != 3 {
		return Name{}, false
	}
	n.Cluster = cluster
	partition, err := strconv.ParseInt(elements[1], 10, 32)
	if err != nil || !parseHex(n.Partition.Topic[:], elements[0]) {
		return Name{}, false
	}
	n.Partition.Partition = int32(partition)
	if id, ok := strings.CutSuffix(elements[2], manifestSuffix); ok {
		n.Manifest = true
		return n, parseHex(n.ID[:], id) && ManifestKey(cluster, n.Partition, n.ID) == key
	}
	fields := strings.Split(strings.TrimSuffix(elements[2], segmentSuffix), "-")
	if len(fields) != 4 || !parseHex(n.ID[:], fields[3]) {
		return Name{}, false
	}
	start, err1 := strconv.ParseInt(fields[0], 10, 64)
	end, err2 := strconv.ParseInt(fields[1], 10, 64)
	epoch, err3 := strconv.ParseInt(fields[2], 10, 32)
	if err1 != nil || err2 != nil || err3 != nil {
		return Name{}, false
	}
	n.Start, n.End, n.Epoch = kafka.Offset(start), kafka.Offset(end), kafka.LeaderEpoch(epoch)
	// only the canonical spelling is valid
	return n, SegmentKey(cluster, n.Partition, n.Start, n.End, n.Epoch, n.ID) == key
}

func parseHex(dst []byte, s string) bool {
	if len(s) != 2*len(dst) {
		return false
	}
	_, err := hex.Decode(dst, []byte(s))
	return err == nil
}

// A Note records when a partition's uploaded records below an offset were deleted, so that the
// deletion can be undone. Its object is a manifest of the deleted records' objects, which the
// partition's current manifests will stop listing.
type Note struct {
	Start kafka.Offset // the partition's new start offset in the bucket
	Time  int64        // milliseconds since 1970
	ID    ID           // the manifest's ID
}

// UndoPrefix returns the key prefix of the objects that are needed only to undo a topic's
// deletions.
func UndoPrefix(cluster string, topic kafka.TopicID) string {
	return cluster + "/kept/" + topic.Hex() + "/"
}

// NotePrefix returns the key prefix of a partition's records of deletions (see [Note]). Their keys
// sort by start offset.
func NotePrefix(cluster string, p kafka.TopicPartition) string {
	return UndoPrefix(cluster, p.Topic) + strconv.Itoa(int(p.Partition)) + "/"
}

// Name returns the key of a note without NotePrefix.
func (n Note) Name() string {
	return fmt.Sprintf("%020d-%d-%s%s", n.Start, n.Time, n.ID, manifestSuffix)
}

// ParseNote is the inverse of Note.Name.
func ParseNote(name string) (n Note, ok bool) {
	fields := strings.Split(strings.TrimSuffix(name, manifestSuffix), "-")
	if len(fields) != 3 || !parseHex(n.ID[:], fields[2]) {
		return n, false
	}
	start, _ := strconv.ParseInt(fields[0], 10, 64)
	n.Start = kafka.Offset(start)
	n.Time, _ = strconv.ParseInt(fields[1], 10, 64)
	return n, n.Name() == name // also false if a number is invalid
}
