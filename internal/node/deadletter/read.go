package deadletter

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/share"
	"chronik/internal/node/producer"
)

const (
	readBytes = 64 << 10 // small, because most runs have one record
	// downloadMax is how long a read waits for the bucket. After the timeout, the download
	// continues in the background.
	downloadMax = 5 * time.Second
	// transactionWait is how long a bundle waits for the transactions of its records to end. A
	// member often rejects a record a few milliseconds before its commit.
	transactionWait, transactionPoll = time.Second, 50 * time.Millisecond
	// headerBytes is the size of a record.Header in memory, and letterBytes that of a letter
	// without its group and topic names.
	headerBytes, letterBytes = 40, 768
)

// bundle collects dead letters to produce in one request. It works through its ranges of offsets
// (runs) in order, until it is full.
type bundle struct {
	runs      []share.Run // the ranges of offsets that are still to be read
	common    Letter
	target    string
	partition int32
	letters   []producer.Record // each has the offset of its source record
	bytes     int
	erased    erased.List // these records count as finished, and get no letter

	transaction share.Outcome // Letter.Transaction for the batch that is being added
	// waitUntil is when the bundle stops waiting for open transactions; zero until it has one.
	waitUntil time.Time
}

func (b *bundle) open() bool { return len(b.runs) > 0 && b.bytes < bundleBytes }

// wants reports whether the bundle has room, and its next offset is below end.
func (b *bundle) wants(end kafka.Offset) bool { return b.open() && b.runs[0].First < end }

func (b *bundle) pass() {
	if b.runs[0].First++; b.runs[0].First >= b.runs[0].End {
		b.runs = b.runs[1:]
	}
}

// add adds the letter of the next offset.
func (b *bundle) add(r record.Record, c Copy, timestamp string) {
	l, run := b.common, b.runs[0]
	l.Timestamp = timestamp
	l.Retry = run.Retry
	l.Transaction = b.transaction
	l.Offset, l.Deliveries, l.Cause, l.Copy = int64(run.First), run.Deliveries, causes[run.Cause], c
	r.Offset, r.Headers = run.First, l.AppendHeaders(r.Headers)
	b.letters = append(b.letters, producer.Record{Record: r, Partition: b.partition})
	b.bytes += letterBytes + len(l.Topic) + len(l.Group)
	b.pass()
}

// addBelow adds a letter for each remaining offset below end, without the original record's
// content. why says why the content is missing.
func (b *bundle) addBelow(end kafka.Offset, why Copy) {
	for b.wants(end) {
		if next := b.runs[0].First; b.erased.Overlaps(next, next+1) {
			b.pass()
		} else {
			b.add(record.Record{}, why, "")
		}
	}
}

// addView adds the letter for the record v. It copies the record's bytes, so that the batch, which
// may be large, can be freed.
func (b *bundle) addView(v *record.View) {
	timestamp := strconv.FormatInt(v.Timestamp, 10)
	if b.common.Copy != Full {
		b.add(record.Record{}, b.common.Copy, timestamp)
		return
	}
	size := len(v.Key) + len(v.Value)
	for name, value := range v.Headers() {
		size += headerBytes + len(name) + len(value)
	}
	if size > copyBytesMax {
		b.add(record.Record{}, TooLarge, timestamp)
		return
	}
	r := record.Record{Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value)}
	for name, value := range v.Headers() {
		r.Headers = append(r.Headers, record.Header{Key: string(name), Value: bytes.Clone(value)})
	}
	b.add(r, Full, timestamp)
	b.bytes += size
}

// fill reads the source partition until the bundle is full or has all its letters. It reads even if
// letters do not include the records' content, to skip transaction markers and to get the
// timestamps.
func (w *Writer) fill(ctx context.Context, source kafka.TopicPartition, b *bundle) error {
	p, err := w.o.Replicas.Partition(source)
	if err != nil {
		return err
	}
	for b.addBelow(p.LogStart(), Deleted); b.open(); b.addBelow(p.LogStart(), Deleted) {
		from := b.runs[0].First
		batches, next, err := w.read(ctx, p, from)
		switch {
		case err != nil && from < p.LogStart():
			continue
		case err != nil:
			return err
		case next <= from:
			return kafka.ErrOffsetNotAvailable.With("offset %d is not committed on this leader yet", from)
		}
		b.erased = p.Erased() // after the read, which may lack records that were listed just now
		for len(batches) > 0 && b.open() {
			var batch record.Batch
			if batch, batches, err = record.Next(batches); err == nil {
				err = w.addStored(ctx, p, b, batch)
			}
			if err != nil {
				return err
			}
		}
		b.addBelow(next, Compacted)
	}
	return nil
}

// read returns whole batches from the log or the tier, and the offset after them.
func (w *Writer) read(ctx context.Context, p *replica.Partition, from kafka.Offset) ([]byte, kafka.Offset, error) {
	wake := make(chan struct{}, 1)
	for deadline := w.o.Clock.Now().Add(downloadMax); w.o.Clock.Now().Before(deadline); {
		res, err := p.Fetch(replica.FetchRequest{From: from, MaxBytes: readBytes, MinOneBatch: true, Isolation: replica.ReadUncommitted,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, Wake: wake})
		if err != nil {
			return nil, from, err
		}
		if !res.Pending {
			batches, err := res.Records.AppendTo(nil)
			res.Records.Release()
			return batches, res.Next, err
		}
		if !pace.SleepOrWake(ctx, w.o.Clock, time.Second, wake) {
			return nil, from, ctx.Err()
		}
	}
	return nil, from, errors.New("the records have not arrived from the bucket yet")
}

// addStored is addBatch for a batch of the partition p. Its letters say what became of its
// transaction.
func (w *Writer) addStored(ctx context.Context, p *replica.Partition, b *bundle, batch record.Batch) error {
	if !batch.Transactional() || batch.Control() || !b.wants(batch.NextOffset()) {
		return w.addBatch(b, batch)
	}
	b.addBelow(batch.BaseOffset(), Compacted)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer w.o.Clock.AfterFunc(downloadMax, cancel).Stop()
	if b.waitUntil.IsZero() {
		b.waitUntil = w.o.Clock.Now().Add(transactionWait)
	}
	outcome, err := share.TransactionOf(ctx, p, batch)
	for outcome == share.Open && w.o.Clock.Now().Before(b.waitUntil) && clock.Sleep(ctx, w.o.Clock, transactionPoll) {
		outcome, err = share.TransactionOf(ctx, p, batch)
	}
	if err != nil {
		return err
	}
	if outcome != share.Committed {
		b.transaction = outcome
	}
	err = w.addBatch(b, batch)
	b.transaction = ""
	return err
}

func (w *Writer) addBatch(b *bundle, batch record.Batch) error {
	b.addBelow(batch.BaseOffset(), Compacted)
	end := batch.NextOffset()
	switch {
	case !b.wants(end):
	case batch.Control():
		b.pass()
	default:
		var buffer record.Buffer
		defer buffer.Release()
		data, err := w.o.Codecs.Plain(&buffer, batch, 0)
		switch {
		case err != nil && b.common.Copy != Full:
			b.addBelow(end, b.common.Copy)
			return nil
		case errors.Is(err, kafka.ErrMessageTooLarge):
			b.addBelow(end, TooLarge)
			return nil
		case err != nil:
			return err
		}
		return batch.Views(data, func(v *record.View) bool {
			switch b.addBelow(v.Offset, Compacted); {
			case !b.wants(v.Offset + 1):
			case b.erased.Has(batch.LeaderEpoch(), v.Offset):
				b.pass()
			default:
				b.addView(v)
			}
			return b.wants(end)
		})
	}
	return nil
}
