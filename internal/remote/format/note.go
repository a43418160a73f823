package format

import (
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
)

// A Note records when a partition's tier start advanced. Its object is a manifest of the deleted
// records' objects, which the tier's own manifests will stop listing.
type Note struct {
	Start kafka.Offset // the new start
	Time  int64        // milliseconds since 1970
	ID    ID           // of the manifest
}

// KeptPrefix returns the key prefix of the objects that are needed only to undo a topic's
// deletions.
func KeptPrefix(cluster string, topic kafka.TopicID) string {
	return cluster + "/kept/" + topic.Hex() + "/"
}

// NotePrefix begins the keys of a partition's notes, which sort by their starts.
func NotePrefix(cluster string, p kafka.TopicPartition) string {
	return KeptPrefix(cluster, p.Topic) + strconv.Itoa(int(p.Partition)) + "/"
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
