package metadata

import (
	"fmt"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// EndedEpochsMax is the number of deleted topics whose last leader epoch an image remembers.
const EndedEpochsMax = 4096

// endedEpoch is the highest leader epoch that the deleted topics with one name have reached.
//
// librdkafka remembers a partition's leader epoch by the topic's name, and ignores metadata with a
// lower one. Suppose that a consumer has read 20 records of orders/0 in epoch 3, and that the topic
// is deleted and created again. If the new partition began at epoch 0, the consumer would never
// accept its leader. So it begins at 4. The consumer then asks where epoch 3 has ended, learns that
// it has ended at offset 0, and reads the new topic from there.
type endedEpoch struct {
	epoch     kafka.LeaderEpoch
	deletedAt Offset
}

// EndedEpoch returns the highest leader epoch of the deleted topics with this name. It is 0 if
// there was none, if none has left epoch 0, or if the name is not among the last EndedEpochsMax.
func (img *Image) EndedEpoch(name string) kafka.LeaderEpoch {
	ended, _ := tree.Get(img.endedEpochs, name)
	return ended.epoch
}

// endEpochs remembers the highest leader epoch of a topic that is being deleted.
func (img *Image) endEpochs(topic *Topic) {
	if !img.Has(compat.ContinuedEpochs) {
		return
	}
	highest := img.EndedEpoch(topic.Name)
	for p := range topic.Partitions.All() {
		highest = max(highest, p.LeaderEpoch)
	}
	if highest == 0 {
		return
	}
	img.endedEpochs = tree.With(img.endedEpochs, topic.Name, endedEpoch{epoch: highest, deletedAt: img.offset})
	if tree.Len(img.endedEpochs) > EndedEpochsMax {
		img.endedEpochs = tree.Without(img.endedEpochs, img.endedFirst())
	}
}

// endedFirst returns the remembered name whose deletion is the oldest.
func (img *Image) endedFirst() string {
	first, oldest := "", img.offset+1
	for name, ended := range tree.All(img.endedEpochs) {
		if ended.deletedAt < oldest {
			first, oldest = name, ended.deletedAt
		}
	}
	return first
}

func (img *Image) endedEpochMessages() []*pb.EndedEpoch {
	var all []*pb.EndedEpoch
	for name, ended := range tree.All(img.endedEpochs) {
		all = append(all, &pb.EndedEpoch{Name: name, LeaderEpoch: int32(ended.epoch), Offset: int64(ended.deletedAt)})
	}
	return all
}

func (r *SnapshotReader) endedEpochs(all []*pb.EndedEpoch) error {
	for _, m := range all {
		if m.GetLeaderEpoch() <= 0 {
			return fmt.Errorf("deleted topic %q has the leader epoch %d", m.GetName(), m.GetLeaderEpoch())
		}
		ended := endedEpoch{epoch: kafka.LeaderEpoch(m.GetLeaderEpoch()), deletedAt: Offset(m.GetOffset())}
		r.img.endedEpochs = tree.With(r.img.endedEpochs, m.GetName(), ended)
	}
	return nil
}
