package coordinator

import (
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// recordBytes returns about how many bytes a record takes in a batch.
func recordBytes(r Record) int { return r.Size() + 24 }

// encodeBatches appends the records of operations to dst in as few batches as possible. A batch
// holds up to batchBytes. A larger operation gets its own batch, so that a failover keeps the whole
// operation or none of it; the operation is split only above batchMax. Records of a transaction are
// in batches of its producer.
func encodeBatches(dst []byte, b *record.Builder, ops []output, millis int64, batchBytes, batchMax int) ([]byte, error) {
	b.Reset()
	var err error
	cut := func() {
		if b.Count() > 0 && err == nil {
			dst, err = b.AppendTo(dst, nil)
		}
		b.Reset()
	}
	for _, op := range ops {
		if op.marker != nil {
			cut()
			dst = record.AppendEndTransaction(dst, op.producer.ID, op.producer.Epoch, *op.marker, millis)
			continue
		}
		size := 0
		for _, r := range op.records {
			size += recordBytes(r)
		}
		if op.producer != nil || b.Size()+size > batchBytes {
			cut()
		}
		for _, r := range op.records {
			if b.Size()+recordBytes(r) > max(batchBytes, batchMax) {
				cut()
			}
			if op.producer != nil {
				b.ProducerID, b.ProducerEpoch, b.Transactional = op.producer.ID, op.producer.Epoch, true
			}
			b.Add(millis, r.Key, r.Value)
		}
		if op.producer != nil {
			cut()
		}
	}
	cut()
	return dst, err
}

// replayBatches calls replay for every record at or after the offset from. It returns the offset
// after the last whole batch in buf.
func replayBatches(codecs *record.Codecs, buf []byte, from kafka.Offset, replay func(Replayed) error) (kafka.Offset, error) {
	next := from
	for {
		b, rest, err := record.Next(buf)
		if err != nil {
			return next, err
		}
		if b == nil {
			return next, nil
		}
		if !b.VerifyCRC() {
			return next, kafka.ErrCorruptMessage.With("batch at offset %d: CRC mismatch", b.BaseOffset())
		}
		for r, err := range codecs.Records(b, 0) {
			if err != nil {
				return next, fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
			}
			if r.Offset < from {
				continue
			}
			rec := Replayed{
				Record: Record{r.Key, r.Value}, Offset: r.Offset, Millis: r.Timestamp, ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
				Transactional: b.Transactional(), Control: b.Control(),
			}
			if err := replay(rec); err != nil {
				return next, fmt.Errorf("record at offset %d: %w", r.Offset, err)
			}
		}
		next, buf = b.NextOffset(), rest
	}
}
