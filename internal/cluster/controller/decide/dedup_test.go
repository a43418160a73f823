package decide

import (
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// A fork has its source's shortened batches, even if it has never had the setting.
func TestForkRemembersDeduplication(t *testing.T) {
	o := newTieredOutage(t)
	before := o.forkAt(2, 50)
	topic := metadata.Resource{Type: metadata.TopicResource, Name: "t"}
	for _, header := range []*string{new("id"), nil} {
		o.do(metadata.SetConfig{Resource: topic, Values: map[string]*string{config.DedupHeaderKey: header}})
	}
	after := o.forkAt(3, 50)
	img := o.s.Image
	if img.TopicByID(before.Topic).Deduplicated {
		t.Error("an earlier fork counts as deduplicated")
	}
	if !img.TopicByID(after.Topic).Deduplicated {
		t.Error("a later fork does not count as deduplicated")
	}
	if !img.WithCutOff(topicID(4), metadata.CutOff{Partition: o.id}).Restorable.Deduplicated {
		t.Error("cut-off records do not count as deduplicated")
	}
}
