package table

import (
	"maps"
	"strconv"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/views/table/iceberg"
)

// If a table stalls, retention or compaction can remove a tombstone before the table has read it.
// The table of latest rows would then keep that key for ever. So each table records where it may
// have missed one, also while the topic has no such second table.

const (
	// gapsProperty has, for some partitions, the offset at which the table stood when it last may
	// have missed a tombstone: 0:1200. Only the keys of the rows below it are in doubt.
	gapsProperty = "chronik.gaps"
	// beganProperty is the time of the table's first offsets, in milliseconds since 1970. Tables of
	// older releases lack it.
	beganProperty = "chronik.began"
)

// gapsOf returns a table's gaps. Older releases have only counted skipped offsets, so these can be
// anywhere.
func gapsOf(m *iceberg.Metadata) map[int32]kafka.Offset {
	text, recorded := m.Properties[gapsProperty]
	if !recorded && m.Properties[skippedProperty] != "" {
		text = m.Properties[offsetsProperty]
	}
	gaps, err := decodeOffsets(text)
	if err != nil {
		return map[int32]kafka.Offset{}
	}
	return gaps
}

// gapsIn returns the gaps that the leaders' answers reveal.
func (c *coordinator) gapsIn(answers []*answer) map[int32]kafka.Offset {
	gaps := map[int32]kafka.Offset{}
	for _, a := range answers {
		for _, p := range a.Partitions {
			from := c.next[p.Partition]
			if from > 0 && p.From > from && (p.Skipped > 0 || from < p.DeletesRemovedBelow && !c.young()) {
				gaps[p.Partition] = from
			}
		}
	}
	return gaps
}

// young reports whether the table began less than delete.retention.ms ago. A tombstone stays for
// that long after compaction has removed the key's older records. So a young table, which still
// reads the topic's past, has no row whose tombstone is gone.
func (c *coordinator) young() bool {
	t := c.s.o.Metadata.Image().TopicByID(c.topic)
	if t == nil {
		return false
	}
	resolved, _ := c.s.o.Config.Load().ResolveTopic(t.Config) // unknown keys were logged elsewhere
	return c.commitTime().Sub(time.UnixMilli(c.number(beganProperty))) < clock.Millis(resolved.DeleteRetentionMillis)
}

// noteGaps adds to the properties of a commit.
func (c *coordinator) noteGaps(properties map[string]string, found map[int32]kafka.Offset) {
	m := c.table.Meta
	if m.Properties[offsetsProperty] == "" {
		properties[beganProperty] = strconv.FormatInt(c.commitTime().UnixMilli(), 10)
	}
	gaps := gapsOf(m)
	maps.Copy(gaps, found)
	if len(gaps) > 0 || properties[skippedProperty] != "" {
		properties[gapsProperty] = encodeOffsets(gaps)
	}
}
