package restore

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
)

// A cluster may have written records of its own where inherited packs have those that it did not
// take.
func TestLimitInherited(t *testing.T) {
	id, states := kafka.TopicPartition{Topic: kafka.TopicID{1}}, kafka.TopicPartition{Topic: kafka.TopicID{2}}
	pack := &format.Pack{Entries: []format.PackEntry{{Partition: id, End: 10}, {Partition: id, Start: 20, End: 30}, {Partition: states, End: 99}},
		Ends: []format.PackEnd{{Partition: id, End: 30}, {Partition: states, End: 99}}}
	(&inherited{Transactions: states.Topic.Hex(), Ends: []backup.Log{{Topic: id.Topic.Hex(), End: 11}}}).Limit(pack)
	if len(pack.Entries) != 2 || pack.Entries[1].Partition != states || pack.Ends[0].End != 11 || pack.Ends[1].End != 99 {
		t.Errorf("%+v", pack)
	}
}
