package decide

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// A replica whose writes fail acknowledges nothing, so commits would wait for it until its leader
// notices the lag. Its broker knows at once, and reports it. Unlike a damaged replica, it has lost
// no record: it leaves the ISR like one that lags, and returns when it has caught up.

// dropFailing removes failing replicas from the ISR. before is as in dropDamaged.
func (s State) dropFailing(id kafka.BrokerID, failing []kafka.TopicPartition, before []*pb.Record) []*pb.Record {
	if len(failing) == 0 {
		return nil
	}
	done := changedBy(before)
	var records []*pb.Record
	for _, tp := range failing {
		if done[tp] {
			continue
		}
		done[tp] = true
		if ch := s.withoutFailing(id, tp); ch != nil {
			records = ch.appendRecord(records, s.Image)
		}
	}
	return records
}

// withoutFailing returns the change that removes a failing replica from the ISR, or nil if the
// replica is not in the ISR or is needed there.
func (s State) withoutFailing(id kafka.BrokerID, tp kafka.TopicPartition) *partitionChange {
	p := s.Image.Partition(tp)
	topic := s.Image.TopicByID(tp.Topic)
	if p == nil || !slices.Contains(p.ISR, id) || s.Image.Needs(topic, p, id) {
		return nil
	}
	ch := change(topic, p, fmt.Sprintf("writes to the replica on broker %d fail", id))
	ch.leave(id)
	if ch.fittest(s, ch.next.ISR) == kafka.NoLeader {
		return nil
	}
	if p.Leader == id {
		ch.elect(s)
	}
	return ch
}

// removable returns the failing replicas of a heartbeat that can leave the ISR.
func (s State) removable(hb metadata.Heartbeat) (failing []kafka.TopicPartition) {
	for _, tp := range hb.Failing {
		if s.withoutFailing(hb.Broker, tp) != nil {
			failing = append(failing, tp)
		}
	}
	return failing
}
