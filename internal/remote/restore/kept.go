package restore

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// KeptLog is what a standby has of a partition whose topic is no longer in the bucket; see
// metadata.Image.Withdrawn.
type KeptLog struct {
	Start kafka.Offset `json:"start"`
	End   kafka.Offset `json:"end"`
	Last  int64        `json:"last"` // the largest timestamp, in milliseconds since 1970; not positive if unknown
}

// KeptLogs are all such partitions that have records.
type KeptLogs map[kafka.TopicPartition]*KeptLog

// LastOf returns the largest KeptLog.Last of a topic, and whether any of its records are kept. The
// topic may be nil.
func (all KeptLogs) LastOf(topic *metadata.Topic) (millis int64, kept bool) {
	if topic == nil || len(all) == 0 {
		return 0, false
	}
	for p := range topic.Partitions.All() {
		if l := all[topic.TopicPartition(p.Index)]; l != nil {
			millis, kept = max(millis, l.Last), true
		}
	}
	return millis, kept
}

// keptNote describes a kept topic in the result of a promotion, or of its dry run.
func keptNote(topic string, lastMillis int64) string {
	last := "an unknown time"
	if lastMillis > 0 {
		last = time.UnixMilli(lastMillis).UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("topic %s has left the backup, and this cluster has kept its copy, "+
		"whose last record is from %s. It may have records that the old primary deleted later. "+
		"Before the promotion, `chronik region erase %[1]s` erases this copy. Afterwards, "+
		"`chronik topic delete --purge %[1]s` deletes the whole topic, with any new records", topic, last)
}
