package restore

import (
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// A cluster may have written records of its own where inherited packs have those that it did not
// take.
func TestLimitInherited(t *testing.T) {
	taken, other := kafka.TopicPartition{Topic: kafka.TopicID{1}}, kafka.TopicPartition{Topic: kafka.TopicID{2}}
	final := &FinalPacks{
		Packs:     []finalPack{{Key: format.PackKey("a", "a", 1, 1)}},
		Inherited: &inherited{Ends: []backup.Log{{Topic: taken.Topic.Hex(), End: 11}}},
		Known:     []knownLog{{Topic: other.Topic.Hex()}},
	}
	final.index()
	packs := history.Packs{}
	packs.Add(&format.Pack{Cluster: "a", Entries: []format.PackEntry{{Partition: taken, End: 30}, {Partition: other, End: 9}}}, nil)
	for id, want := range map[kafka.TopicPartition]kafka.Offset{taken: 11, other: 0} {
		facts := final.Facts(id)
		facts.Packed = packs[id]
		if plan := history.Choose(facts); plan.End != want {
			t.Errorf("%+v, want the end %d", plan, want)
		}
	}
}
