package kafkaapi

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// baseTag is chronik's own tagged field (KIP-482) of a partition in AlterPartitionReassignments:
// the partition epoch that the move is based on, as INT32. Kafka has no such field, and numbers its
// tags from 0. Older releases ignore the field.
const baseTag = 10_000

// SetBase makes a move conditional: it is refused with INVALID_UPDATE_VERSION unless the partition
// still has this epoch.
func SetBase(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition, base kafka.PartitionEpoch) {
	if base != metadata.AnyPartitionEpoch {
		p.UnknownTags.Set(baseTag, binary.BigEndian.AppendUint32(nil, uint32(base)))
	}
}

// baseOf returns the epoch of [SetBase], or metadata.AnyPartitionEpoch.
func baseOf(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition) (base kafka.PartitionEpoch, err error) {
	base = metadata.AnyPartitionEpoch
	p.UnknownTags.Each(func(tag uint32, value []byte) {
		switch {
		case tag != baseTag:
		case len(value) != 4:
			err = kafka.ErrInvalidRequest.With("the tagged field %d has %d bytes; want a partition epoch of 4 bytes", baseTag, len(value))
		default:
			base = kafka.PartitionEpoch(binary.BigEndian.Uint32(value))
		}
	})
	return base, err
}
