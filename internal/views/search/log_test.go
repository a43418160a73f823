package search

import (
	"context"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
	"chronik/internal/testing/txntest"
)

// fakeLog is a partition's log in memory that nodes 1 and 2 have, and one of them leads.
type fakeLog struct {
	mu        sync.Mutex
	leader    kafka.BrokerID
	start     kafka.Offset
	end       kafka.Offset // also the last stable offset
	held      kafka.Offset // number of offsets after end, in and after an open transaction
	elected   time.Time    // before this time, the leader's high watermark is still 0
	batches   []record.Batch
	epochs    []kafka.EpochOffset // with their starts
	aborted   []log.AbortedTransaction
	producers txntest.Batches
	compacted kafka.Offset // see log.Log.CompactedBelow
	damaged   kafka.Offset // reads of this offset fail; -1 for none
	read      int64        // bytes
	fetched   func()       // called before each read, unless nil
	opened    func()       // called by Log, unless nil

	local kafka.Offset               // the records before it are only in the bucket
	away  bool                       // the bucket answers nothing
	delay time.Duration              // of the bucket, for a look-up and for a batch that was not read before
	ready map[kafka.Offset]time.Time // when the download of a batch ends, by its base offset
	lost  bool                       // look-ups in the bucket fail
}

func (l *fakeLog) localStart() kafka.Offset { return min(max(l.start, l.local), l.end) }

func (l *fakeLog) setAway(away bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.away = away
}

// pending starts the download of a batch, and reports whether it has yet to end.
func (l *fakeLog) pending(base kafka.Offset, wake chan<- struct{}) bool {
	if l.away || l.delay == 0 {
		return l.away
	}
	if _, started := l.ready[base]; !started {
		l.ready[base] = time.Now().Add(l.delay)
	}
	left := time.Until(l.ready[base])
	if left > 0 {
		time.AfterFunc(left, func() {
			select {
			case wake <- struct{}{}:
			default:
			}
		})
	}
	return left > 0
}

// lookUp waits for the bucket as a look-up does, if the log has records only there.
func (l *fakeLog) lookUp(ctx context.Context) error {
	for asked := time.Now(); ; {
		l.mu.Lock()
		none, lost, answered := l.localStart() <= l.start, l.lost, !l.away && time.Since(asked) >= l.delay
		l.mu.Unlock()
		switch {
		case none:
			return nil
		case lost:
			return kafka.ErrKafkaStorageError.With("the manifest is lost")
		case answered:
			return nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return kafka.ErrRequestTimedOut
		}
	}
}

// epochOf returns the leader epoch of a record on the disk.
func (l *fakeLog) epochOf(offset kafka.Offset) kafka.LeaderEpoch {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := kafka.NoLeaderEpoch
	for _, e := range l.epochs {
		if e.Offset <= offset && offset >= l.localStart() {
			found = e.Epoch
		}
	}
	return found
}

// disk is the part of a log that is in files.
type disk struct {
	store.Reader
	l *fakeLog
}

func (l *fakeLog) Log() (store.Reader, error) {
	if l.opened != nil {
		l.opened()
	}
	return disk{l: l}, nil
}

func (d disk) EpochForOffset(offset kafka.Offset) kafka.LeaderEpoch { return d.l.epochOf(offset) }

func (d disk) AbortedTransactions(from, to kafka.Offset) (found []log.AbortedTransaction, _ error) {
	d.l.mu.Lock()
	defer d.l.mu.Unlock()
	for _, a := range d.l.aborted {
		if a.LastOffset >= max(from, d.l.localStart()) && a.FirstOffset < to {
			found = append(found, a)
		}
	}
	return found, nil
}

func (d disk) CompactedBelow() kafka.Offset {
	d.l.mu.Lock()
	defer d.l.mu.Unlock()
	return d.l.compacted
}

func (d disk) EverCompactedBelow() kafka.Offset { return d.CompactedBelow() }

func (d disk) SplitSize(offset kafka.Offset) (below, rest int64) {
	d.l.mu.Lock()
	defer d.l.mu.Unlock()
	for _, b := range d.l.batches {
		if b.BaseOffset() < offset {
			below += int64(len(b))
		} else {
			rest += int64(len(b))
		}
	}
	return below, rest
}

func (l *fakeLog) LogStart() kafka.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start
}

func (d disk) OffsetForTimestamp(millis int64, limit kafka.Offset) (kafka.TimestampOffset, bool, error) {
	d.l.mu.Lock()
	defer d.l.mu.Unlock()
	found, err := d.l.firstSince(millis, d.l.localStart())
	return found, found.Offset >= 0 && found.Offset < limit, err
}

func newFakeLog() *fakeLog {
	return &fakeLog{leader: 1, damaged: -1, ready: map[kafka.Offset]time.Time{}, epochs: []kafka.EpochOffset{{Epoch: 1}}}
}

func (l *fakeLog) epoch() kafka.LeaderEpoch { return l.epochs[len(l.epochs)-1].Epoch }

// append appends a batch.
func (l *fakeLog) append(b *record.Builder, codecs *record.Codecs) {
	raw, err := b.AppendTo(nil, codecs)
	if err != nil {
		panic(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(raw)
}

// transact appends a batch as a transaction of a producer, and its marker.
func (l *fakeLog) transact(b *record.Builder, codecs *record.Codecs, id kafka.ProducerID, how record.ControlType) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.producers.Join(b, id)
	raw, err := b.AppendTo(nil, codecs)
	if err != nil {
		panic(err)
	}
	first := l.add(raw)
	if last := l.add(l.producers.End(id, how, 1)); how == record.ControlAbort {
		l.aborted = append(l.aborted, log.AbortedTransaction{ProducerID: id, FirstOffset: first, LastOffset: last})
	}
}

// add returns the offset at which it has appended a batch. The caller holds mu.
func (l *fakeLog) add(batch record.Batch) kafka.Offset {
	batch.SetBaseOffset(l.end)
	batch.SetLeaderEpoch(l.epoch())
	l.batches, l.end = append(l.batches, batch), batch.NextOffset()
	return batch.BaseOffset()
}

// truncate removes the records from an offset on, as after an unclean election. The next ones are
// of a new epoch.
func (l *fakeLog) truncate(to kafka.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batches = slices.DeleteFunc(l.batches, func(b record.Batch) bool { return b.NextOffset() > to })
	l.end = l.start
	if n := len(l.batches); n > 0 {
		l.end = l.batches[n-1].NextOffset()
	}
	next := l.epoch() + 1
	l.epochs = slices.DeleteFunc(l.epochs, func(e kafka.EpochOffset) bool { return e.Offset >= l.end })
	l.epochs = append(l.epochs, kafka.EpochOffset{Epoch: next, Offset: l.end})
	l.aborted = slices.DeleteFunc(l.aborted, func(a log.AbortedTransaction) bool { return a.LastOffset >= l.end })
}

// view is the log on a node.
type view struct {
	*fakeLog
	node kafka.BrokerID
}

func (v view) Snapshot(epoch kafka.LeaderEpoch) (replica.Snapshot, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.leader != v.node {
		return replica.Snapshot{}, kafka.ErrNotLeaderOrFollower
	}
	if epoch != kafka.NoLeaderEpoch && epoch < v.epoch() {
		return replica.Snapshot{}, kafka.ErrFencedLeaderEpoch
	}
	if time.Now().Before(v.elected) {
		return replica.Snapshot{LogEnd: v.end, LeaderEpoch: v.epoch()}, nil
	}
	return replica.Snapshot{LogStart: v.start, LocalStart: v.localStart(), LastStable: v.end, HighWatermark: v.end + v.held, LogEnd: v.end + v.held, LeaderEpoch: v.epoch()}, nil
}

func (v view) Fetch(r replica.FetchRequest) (res replica.FetchResult, err error) {
	if v.fetched != nil {
		v.fetched()
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.leader != v.node:
		return res, kafka.ErrNotLeaderOrFollower
	case r.From < v.start || r.From > v.end:
		return res, kafka.ErrOffsetOutOfRange
	}
	var b []byte
	res.Next = r.From
	for _, batch := range v.batches {
		if batch.NextOffset() <= r.From {
			continue
		}
		if len(b) > 0 && len(b)+len(batch) > r.MaxBytes {
			res.Full = true
			break
		}
		if max(batch.BaseOffset(), r.From) < v.localStart() && v.pending(batch.BaseOffset(), r.Wake) {
			res.Pending = len(b) == 0
			break
		}
		if batch.BaseOffset() <= v.damaged && v.damaged < batch.NextOffset() {
			if len(b) > 0 {
				break
			}
			return res, kafka.ErrKafkaStorageError.With("damaged")
		}
		b = append(b, batch...)
		res.Next = batch.NextOffset()
	}
	for _, a := range v.aborted {
		if a.LastOffset >= r.From && a.FirstOffset < res.Next {
			res.Aborted = append(res.Aborted, a)
		}
	}
	v.read += int64(len(b))
	res.Records = replica.CopiedRecords(b)
	return res, nil
}

func (v view) OffsetForTimestamp(ctx context.Context, millis int64, _ replica.Isolation, epoch kafka.LeaderEpoch) (kafka.TimestampOffset, error) {
	if millis == replica.TimestampLatest {
		s, err := v.Snapshot(epoch)
		if time.Now().Before(v.elected) {
			err = kafka.ErrOffsetNotAvailable
		}
		return kafka.TimestampOffset{Offset: s.LastStable}, err
	}
	if err := v.lookUp(ctx); err != nil {
		return kafka.TimestampOffset{}, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.firstSince(millis, v.start)
}

func (l *fakeLog) firstSince(millis int64, from kafka.Offset) (kafka.TimestampOffset, error) {
	var codecs record.Codecs
	for _, batch := range l.batches {
		for r, err := range codecs.Records(batch, 0) {
			if err != nil {
				return kafka.TimestampOffset{}, err
			}
			if r.Timestamp >= millis && r.Offset >= from {
				return kafka.TimestampOffset{Timestamp: r.Timestamp, Offset: r.Offset}, nil
			}
		}
	}
	return kafka.TimestampOffset{Timestamp: -1, Offset: kafka.NoOffset}, nil
}

func (v view) EndOffsetForEpoch(ctx context.Context, asked, current kafka.LeaderEpoch) (kafka.EpochOffset, error) {
	o, err := v.Snapshot(current)
	if err == nil && asked < v.epochOf(o.LocalStart) {
		err = v.lookUp(ctx)
	}
	if err != nil {
		return kafka.EpochOffset{}, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	found := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.NoOffset}
	for i, e := range v.epochs {
		if e.Epoch <= asked {
			found = kafka.EpochOffset{Epoch: e.Epoch, Offset: v.end}
			if i+1 < len(v.epochs) {
				found.Offset = v.epochs[i+1].Offset
			}
		}
	}
	return found, nil
}
