package coordinator

import (
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
)

// assertAppended is called with the log's end after the append of a batch. Its answers wait until
// the high watermark reaches that end. With an earlier one, clients would receive state that is not
// committed.
func (s *shard[M]) assertAppended(b *batch, end kafka.Offset) {
	if end < s.end+b.records {
		invariant.Report("partition %d of %s ended at offset %d, and ends at %d after %d more records",
			s.partition, s.rt.opts.Topic, s.end, end, b.records)
	}
}
