package table

import (
	"maps"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Retention keeps the records that a table lacks, so a leader must know where the table ends. Each
// request for a file tells it, because a coordinator asks only for what follows its last commit.
// What a leader remembers is therefore a commit behind, which errs on the side of keeping records.

// stalledWaitMax is how long expired records wait for a table that has stalled. Retention is also
// how users erase records, and the deadline for that leaves about an hour.
const stalledWaitMax = time.Hour

// tableEnd is what a leader knows of a partition's table.
type tableEnd struct {
	offset kafka.Offset
	moved  time.Time         // when the table last grew, or lacked nothing
	epoch  kafka.LeaderEpoch // of moved; the table may have grown since under another leader
}

// End returns the offset below which the table is known to have a partition's records. It is 0
// until the coordinator has asked this node for a file.
//
// Later records stay for at most waitMax after they have expired. It is 0, for no limit, unless the
// table has stalled, because an import of old records must reach a healthy table.
func (s *Service) End(id kafka.TopicPartition) (offset kafka.Offset, waitMax time.Duration) {
	p := s.o.Metadata.Image().Partition(id)
	if p == nil {
		return 0, 0
	}
	now := s.o.Clock.Now()
	s.mu.Lock()
	end, known := s.mu.ends[id]
	if !known || end.epoch < p.LeaderEpoch {
		end.moved, end.epoch = now, p.LeaderEpoch
		s.mu.ends[id] = end
	}
	s.mu.Unlock()
	late := now.Sub(end.moved) - stalledWaitMax
	if late > 0 && late > s.interval(id.Topic) {
		return end.offset, stalledWaitMax
	}
	return end.offset, 0
}

// noteEnd takes a span of a request, and the result of offsets for it.
func (s *Service) noteEnd(topic kafka.TopicID, asked, checked span) {
	if checked.Error != "" {
		return
	}
	id := kafka.TopicPartition{Topic: topic, Partition: asked.Partition}
	end := tableEnd{offset: max(0, min(asked.From, checked.From)), moved: s.o.Clock.Now(), epoch: *checked.Epoch}
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, known := s.mu.ends[id]; !known || last.offset != end.offset || checked.From >= checked.End {
		s.mu.ends[id] = end
	}
}

// forgetEndsLocked forgets the tables that are gone or turned off. They may be started anew.
func (s *Service) forgetEndsLocked(img *metadata.Image) {
	maps.DeleteFunc(s.mu.ends, func(id kafka.TopicPartition, _ tableEnd) bool {
		return !Enabled(img.TopicByID(id.Topic))
	})
}
