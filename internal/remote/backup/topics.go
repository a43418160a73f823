package backup

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
)

const (
	// topicsDelay postpones the backup after a change of a topic, so that it includes related
	// changes and the topic's first records.
	topicsDelay = time.Second
	// topicsPause is the least time between two backups because of topics.
	topicsPause = 5 * time.Second
)

// watchTopics requests a backup soon after a topic was created or configured. Only backups have a
// topic's configuration, and a restore would not even know of a new topic that has no objects.
func (s *Service) watchTopics(ctx context.Context, cursor *metadata.Cursor, changed chan<- struct{}) {
	var last time.Time
	var signaled metadata.Offset
	for batch := range cursor.Batches(ctx) {
		if batch.Image.Offset() <= signaled || batch.Image.Follows() != "" || !slices.ContainsFunc(batch.Events, definesTopic) {
			continue
		}
		clock.Sleep(ctx, s.o.Clock, max(topicsDelay, topicsPause-s.o.Clock.Now().Sub(last).Abs()))
		last, signaled = s.o.Clock.Now(), s.o.Store.Image().Offset()
		chans.Signal(changed)
	}
}

func definesTopic(event metadata.Event) bool {
	switch e := event.(type) {
	case metadata.PartitionAssigned: // of a new topic, or added to one
		return e.Partition.PartitionEpoch == 0
	case metadata.ConfigChanged:
		return e.Resource.Type == metadata.TopicResource
	}
	return false
}
