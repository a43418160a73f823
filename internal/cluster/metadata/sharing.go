package metadata

import (
	"encoding/binary"
	"time"

	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// common interns equal values: a cluster has thousands of partitions, but few distinct replica
// lists and causes. It is used while an entry is applied or a snapshot is read. The zero value is
// empty.
type common struct {
	brokers map[string][]kafka.BrokerID
	causes  map[causeKey]*Cause
	key     []byte
}

type causeKey struct {
	offset Offset
	millis int64
	reason string
}

// commonMax bounds the different values that common remembers.
const commonMax = 64 << 10

// brokerIDs is like BrokerIDs, but the result is shared and must not be modified.
func (c *common) brokerIDs(numbers []int32) []kafka.BrokerID {
	if len(numbers) == 0 {
		return nil
	}
	c.key = c.key[:0]
	for _, n := range numbers {
		c.key = binary.LittleEndian.AppendUint32(c.key, uint32(n))
	}
	ids, known := c.brokers[string(c.key)]
	if !known {
		if c.brokers == nil || len(c.brokers) >= commonMax {
			c.brokers = map[string][]kafka.BrokerID{}
		}
		ids = BrokerIDs(numbers)
		c.brokers[string(c.key)] = ids
	}
	return ids
}

func (c *common) cause(offset Offset, at time.Time, reason string) *Cause {
	key := causeKey{offset, at.UnixMilli(), reason}
	cause := c.causes[key]
	if cause == nil {
		if c.causes == nil || len(c.causes) >= commonMax {
			c.causes = map[causeKey]*Cause{}
		}
		cause = &Cause{Offset: offset, Time: at, Reason: reason}
		c.causes[key] = cause
	}
	return cause
}

func (c *common) partition(index int32, m *pb.Partition) *Partition {
	p := &Partition{
		Index:          index,
		Replicas:       c.brokerIDs(m.GetReplicas()),
		ISR:            c.brokerIDs(m.GetIsr()),
		ELR:            c.brokerIDs(m.GetElr()),
		Leader:         kafka.BrokerID(m.GetLeaderPlusOne() - 1),
		LeaderEpoch:    kafka.LeaderEpoch(m.GetLeaderEpoch()),
		PartitionEpoch: kafka.PartitionEpoch(m.GetPartitionEpoch()),
		Reassignment:   reassignmentOf(m.GetReassignment()),
		Tier:           tierOf(m.GetTier()),
		PlacedFrom:     c.brokerIDs(m.GetPlacedFrom()),
		created:        Offset(m.GetCreated()),
	}
	if n := len(m.GetHistory()); n > 0 {
		p.History = make([]Change, 0, n)
	}
	for _, h := range m.GetHistory() {
		p.History = append(p.History, Change{
			Cause:       c.cause(Offset(h.GetOffset()), timeOf(h.GetTimeMs()), h.GetReason()),
			Leader:      kafka.BrokerID(h.GetLeaderPlusOne() - 1),
			LeaderEpoch: kafka.LeaderEpoch(h.GetLeaderEpoch()),
			ISR:         c.brokerIDs(h.GetIsr()),
		})
	}
	return p
}
