package backup

import (
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/ownership"
)

// A restore that finds fewer records than a report states must know why. They may be those of the
// last seconds, which were never uploaded, or their packs may be gone. A missing pack leaves no
// trace, so the report also states how far the packs went.

// addSaved sets Log.Saved and Log.Lineage.
func (s *Service) addSaved(logs []Log) {
	records, _ := s.settled.get()
	if records == nil || !s.o.Store.Image().Has(compat.MissingObjects) {
		return
	}
	for i := range logs {
		l := &logs[i]
		id := kafka.TopicPartition{Topic: ownership.ParseTopicID(l.Topic), Partition: l.Partition}
		l.Saved, l.Lineage = records.Saved(id, l.LeaderEpoch)
		l.Saved = min(l.Saved, l.End)
	}
}

// withSaved counts the logs that state how far they are saved.
func withSaved(logs []Log) (n int) {
	for _, l := range logs {
		if l.Saved > 0 {
			n++
		}
	}
	return n
}
