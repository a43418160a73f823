package produce

import "github.com/twmb/franz-go/pkg/kgo"

// namedPartition is a partitioner that uses the record's Partition, or the key if that is -1.
type namedPartition struct{ hasher kgo.PartitionerHasher }

func (n namedPartition) ForTopic(topic string) kgo.TopicPartitioner {
	byKey := kgo.UniformBytesPartitioner(64<<10, true, true, n.hasher).ForTopic(topic)
	return &namedOfTopic{byKey.(kgo.TopicBackupPartitioner)}
}

type namedOfTopic struct{ kgo.TopicBackupPartitioner }

func (n *namedOfTopic) RequiresConsistency(r *kgo.Record) bool {
	return r.Partition >= 0 || n.TopicBackupPartitioner.RequiresConsistency(r)
}

func (n *namedOfTopic) PartitionByBackup(r *kgo.Record, partitions int, backup kgo.TopicBackupIter) int {
	if r.Partition >= 0 {
		return int(r.Partition)
	}
	return n.TopicBackupPartitioner.PartitionByBackup(r, partitions, backup)
}
