package format

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// PackSource is the log from which batches are added to a pack. store.Reader documents the method.
type PackSource interface {
	ReadCopy(
		dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool,
	) (b []byte, next kafka.Offset, err error)
}

// PackWriter builds a pack in memory. The zero value is ready to use; Reset prepares a used writer
// for the next pack, and keeps its memory.
type PackWriter struct {
	buf     []byte
	entries []PackEntry
	codecs  record.Codecs
}

// Reset removes all batches.
func (w *PackWriter) Reset() { w.buf, w.entries = w.buf[:0], w.entries[:0] }

// Len returns the bytes of the batches that were added.
func (w *PackWriter) Len() int { return len(w.buf) }

// Cap returns the bytes of memory that the writer keeps for batches.
func (w *PackWriter) Cap() int { return cap(w.buf) }

// Add adds the batches of a partition from an offset on, about maxBytes at most but at least one,
// and returns the offset to continue from. It returns from if the log has no batch below limit.
// Calls for the same partition follow one another, in the order of the offsets.
func (w *PackWriter) Add(
	log PackSource, p kafka.TopicPartition, epoch kafka.LeaderEpoch, from, limit kafka.Offset, maxBytes int,
) (kafka.Offset, error) {
	at := len(w.buf)
	b, next, err := log.ReadCopy(w.buf, from, min(maxBytes, PackEntryBytes), limit, true)
	if err != nil || len(b) == at {
		return from, err
	}
	e := PackEntry{
		Partition: p, LeaderEpoch: epoch, Start: from, End: next, Position: int64(at), Length: int64(len(b) - at),
		CRC: crc32c.Sum(b[at:]), MaxTimestamp: record.NoTimestamp,
	}
	if err := w.include(&e, b[at:]); err != nil {
		return from, err
	}
	w.buf, w.entries = b, append(w.entries, e)
	return next, nil
}

// include verifies the batches of an entry and describes them.
func (w *PackWriter) include(e *PackEntry, b []byte) error {
	for first := true; len(b) > 0; first = false {
		batch, rest, err := record.Next(b)
		if err != nil {
			return fmt.Errorf("read the log at offset %d: %w", e.Start, err)
		}
		if first { // DeleteRecords may have moved the start of the log into a batch
			e.Start = min(e.Start, batch.BaseOffset())
		}
		outside := batch.BaseOffset() < e.Start || batch.NextOffset() > e.End
		if !batch.VerifyCRC() || batch.LastOffsetDelta() < 0 || outside {
			return kafka.ErrCorruptMessage.With("damaged record batch at offset %d", batch.BaseOffset())
		}
		if batch.Count() > 0 {
			e.MaxTimestamp = max(e.MaxTimestamp, batch.MaxTimestamp())
		}
		m, ok, err := w.codecs.ReadMarker(batch)
		if err != nil {
			return fmt.Errorf("transaction marker at offset %d: %w", batch.BaseOffset(), err)
		}
		if ok {
			e.Markers = append(e.Markers, PackMarker{m.Offset, m.Producer.ID, m.Producer.Epoch, m.Commits()})
		}
		b = rest
	}
	return nil
}

// Finish returns the content of the pack that a cluster's node writes at the time millis, with the
// partitions' ends, which need not be sorted. The content is valid until the next Reset.
func (w *PackWriter) Finish(cluster string, node kafka.BrokerID, millis int64, ends []PackEnd) ([]byte, error) {
	p := &Pack{Cluster: cluster, Node: node, Written: millis, Bytes: int64(len(w.buf)), Entries: w.entries, Ends: ends}
	if !slices.IsSortedFunc(w.entries, func(a, b PackEntry) int {
		return cmp.Or(a.Partition.Compare(b.Partition), cmp.Compare(a.Start, b.Start))
	}) {
		return nil, errors.New("the entries of the pack are not sorted")
	}
	if i := slices.IndexFunc(ends, func(e PackEnd) bool {
		return min(e.LogStart, e.Start) < 0 || e.End < e.Start || e.HighWatermark < e.End
	}); i >= 0 {
		return nil, fmt.Errorf("a partition's offsets for the pack are negative or out of order: %+v", ends[i])
	}
	slices.SortFunc(p.Ends, func(a, b PackEnd) int { return a.Partition.Compare(b.Partition) })
	p.lineages = slices.ContainsFunc(ends, func(e PackEnd) bool { return len(e.Lineage) > 0 })
	content := w.buf
	var sections [packSections]section
	for i, b := range [packSections][]byte{p.encodeIndex(), p.encodeEnds()} {
		if len(b) > packSectionsMax {
			return nil, fmt.Errorf("a section of the pack has %d bytes, limit %d", len(b), packSectionsMax)
		}
		sections[i] = section{uint32(len(b)), crc32c.Sum(b)}
		content = append(content, b...)
	}
	return append(content, p.encodeFooter(sections)...), nil
}
