package table

import (
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Retention keeps the records that a table lacks, so a leader must know where the table ends. Each
// request for a file tells it, because a coordinator asks only for what follows its last commit.
// What a leader remembers is therefore a commit behind, which errs on the side of keeping records.

// End returns the offset below which the table is known to have a partition's records. It is 0
// until the coordinator has asked this node for a file.
func (s *Service) End(id kafka.TopicPartition) kafka.Offset {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.ends[id]
}

// noteEnd takes a span of a request, and the result of offsets for it.
func (s *Service) noteEnd(id kafka.TopicID, asked, checked span) {
	if checked.Error != "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.ends[kafka.TopicPartition{Topic: id, Partition: asked.Partition}] = max(0, min(asked.From, checked.From))
}

// forgetEndsLocked forgets the tables that are gone or turned off. They may be started anew.
func (s *Service) forgetEndsLocked(img *metadata.Image) {
	maps.DeleteFunc(s.mu.ends, func(id kafka.TopicPartition, _ kafka.Offset) bool {
		return !Enabled(img.TopicByID(id.Topic))
	})
}
