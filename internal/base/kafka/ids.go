package kafka

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"fmt"
)

// Offset is the position of a record in a partition. An end offset is exclusive.
type Offset int64

// LeaderEpoch counts the leaders of a partition. Each epoch belongs to one process of one broker.
type LeaderEpoch int32

// PartitionEpoch counts the changes of a partition's metadata (in-sync set, leader, assignment).
type PartitionEpoch int32

// BrokerID is a broker's configured number (Kafka's node ID).
type BrokerID int32

// BrokerEpoch is the metadata offset of a broker's registration (KIP-903).
type BrokerEpoch int64

// ProducerID and ProducerEpoch identify the session of an idempotent producer (KIP-98).
type (
	ProducerID    int64
	ProducerEpoch int16
)

// Producer identifies one session of a producer.
type Producer struct {
	ID    ProducerID
	Epoch ProducerEpoch
}

// String returns a form for messages, such as "producer 4001, epoch 3".
func (p Producer) String() string { return fmt.Sprintf("producer %d, epoch %d", p.ID, p.Epoch) }

// Sentinels of Kafka's protocol.
const (
	NoLeader      BrokerID    = -1
	NoLeaderEpoch LeaderEpoch = -1
	NoProducerID  ProducerID  = -1
	NoOffset      Offset      = -1
)

// TopicID is a topic's UUID. A deleted topic that is created again gets a new ID.
type TopicID [16]byte

// NewTopicID returns a random topic ID.
func NewTopicID() TopicID { return NewUUID() }

// NewUUID returns a random (version 4) UUID. Like Kafka's, its text form never starts with '-',
// which command-line tools take for a flag.
func NewUUID() [16]byte {
	for {
		var id TopicID
		_, _ = rand.Read(id[:]) // crypto/rand.Read never fails since Go 1.24
		id[6] = id[6]&0x0f | 0x40
		id[8] = id[8]&0x3f | 0x80
		if id.String()[0] != '-' {
			return id
		}
	}
}

// IsZero reports whether the ID is unset.
func (id TopicID) IsZero() bool { return id == TopicID{} }

// String returns Kafka's text form: URL-safe base64 without padding, 22 characters.
func (id TopicID) String() string { return base64.RawURLEncoding.EncodeToString(id[:]) }

// Hex returns the form for file names, which stays unique on case-insensitive file systems.
func (id TopicID) Hex() string { return hex.EncodeToString(id[:]) }

// TopicPartition identifies a partition by its topic's ID, because a topic's name may be used
// again.
type TopicPartition struct {
	Topic     TopicID
	Partition int32
}

// String returns the name of the partition's directory: 32 hexadecimal digits, a dash, the
// partition number.
func (tp TopicPartition) String() string { return fmt.Sprintf("%s-%d", tp.Topic.Hex(), tp.Partition) }

// Compare orders partitions by topic ID and number, as in slices.SortFunc.
func (tp TopicPartition) Compare(other TopicPartition) int {
	return cmp.Or(bytes.Compare(tp.Topic[:], other.Topic[:]), cmp.Compare(tp.Partition, other.Partition))
}

// EpochOffset is a leader epoch with an offset. In an epoch history the offset is the epoch's
// start; in an answer to OffsetForLeaderEpoch it is the epoch's end. If there is no such epoch, the
// fields are NoLeaderEpoch and NoOffset.
type EpochOffset struct {
	Epoch  LeaderEpoch
	Offset Offset
}

// TimestampOffset is a record found by its timestamp. If there is none, the values are -1, NoOffset
// and NoLeaderEpoch.
type TimestampOffset struct {
	Timestamp   int64 // milliseconds since 1970
	Offset      Offset
	LeaderEpoch LeaderEpoch
}

// EpochRangeSize is the number of leader epochs in a range. Elections never use up a range; only
// the cutover of a topic that a link copies from another cluster moves a partition to the next one.
//
// A linked topic has batches with the source cluster's producer IDs, and this cluster may have
// issued the same IDs. If the source's producer 7 ended at sequence 900, the first batch of the
// local producer 7, with sequence 0, could be refused as out of order. So the cutover raises the
// leader epoch from 12, say, to 16,777,216, and every replica forgets its producers at the first
// batch of the new range. The epoch is in each batch, so followers and recovery need no other
// signal.
const EpochRangeSize = 1 << 24

// Range returns the number of the range that the leader epoch is in; see [EpochRangeSize].
func (e LeaderEpoch) Range() uint8 { return uint8(max(e, 0) / EpochRangeSize) }

// OrEmpty returns a nullable string of the protocol, with "" for null.
func OrEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
