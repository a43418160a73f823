package survivors

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

func TestLostMetadataAreNamed(t *testing.T) {
	filled := replicaLog{ID: kafka.TopicPartition{Topic: kafka.TopicID{1}}, End: 20}
	empty := replicaLog{ID: kafka.TopicPartition{Topic: kafka.TopicID{2}}}
	all := surveys{{Node: 1, Abstains: true, Logs: []replicaLog{filled, empty}}, {Node: 3}}
	notes := all.damageNotes(metadata.Empty())
	if len(notes) != 2 || !strings.Contains(notes[0], "node 1") || !strings.HasSuffix(notes[1], ": partitions/"+filled.ID.String()) {
		t.Errorf("%q", notes)
	}
}
