package diagnosis

import (
	"fmt"
	"math"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/cluster/metadata"
)

// compactionNotes says why a replica of a compacted topic still has records that newer ones have
// replaced. Such records are normal, but in a quiet topic they stay much longer than users expect.
func (a *API) compactionNotes(t *metadata.Topic, index int32) []string {
	keys, err := a.Kafka.Config.Load().ResolveTopic(t.Config)
	if err != nil || !keys.CleanupPolicy.Compact || t.Internal {
		return nil
	}
	p, err := a.Replicas.Partition(t.TopicPartition(index))
	if err != nil {
		return nil
	}
	text, err := fromDisk(a.Vitals(), func() (string, error) {
		l, err := p.Log()
		if err != nil {
			return "", err
		}
		first, end := l.FirstDirty(), p.Status().HighWatermark
		if first >= end {
			return "", nil
		}
		return fmt.Sprintf("offsets %d to %d are not compacted yet, "+
			"so consumers may get old values and deleted keys: %s", first, end-1, whenCompacted(t.Name, &keys)), nil
	})
	switch {
	case err != nil:
		return []string{"the progress of compaction is unknown: " + err.Error()}
	case text == "":
		return nil
	}
	return []string{text}
}

// whenCompacted says what compaction waits for.
func whenCompacted(topic string, keys *config.Topic) string {
	duration := func(millis int64) string { return human.Seconds(float64(millis) / 1000) }
	text := fmt.Sprintf("compaction skips the active segment, which an append closes after %s (segment.ms) or at %s "+
		"(segment.bytes), and waits until %.0f%% of the log is new (min.cleanable.dirty.ratio)",
		duration(keys.SegmentMillis), human.Size(int64(keys.SegmentBytes)), 100*keys.MinCleanableDirtyRatio)
	if keys.MinCompactionLagMillis > 0 {
		text += fmt.Sprintf(" and the records are %s old (min.compaction.lag.ms)",
			duration(keys.MinCompactionLagMillis))
	}
	if keys.MaxCompactionLagMillis < math.MaxInt64 {
		return fmt.Sprintf("%s, but at most for %s (max.compaction.lag.ms)",
			text, duration(keys.MaxCompactionLagMillis))
	}
	return fmt.Sprintf("%s. To have a quiet topic compacted, set a limit, such as "+
		"`chronik topic alter %s --config max.compaction.lag.ms=%d`", text, topic,
		max(suggestedLagMillis, keys.MinCompactionLagMillis))
}

// suggestedLagMillis is an hour.
const suggestedLagMillis = 3_600_000
