package bounds

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
)

// These values stand in place of a timestamp.
const (
	noTime   = -1 // it is unknown
	noRecord = -2 // compaction has removed the records of the span
	Untimed  = -3 // the span has records, but none with a timestamp
)

// plainMax limits the bytes that are decompressed to find the time of one record.
const plainMax = 2 << 20

// FirstTimes returns the first timestamp among the records of each span, in milliseconds since
// 1970, or Untimed. Markers and aborted records are not records; see Tally. The result lacks spans
// without a record, and spans that could not be read within the limits of Skipped.
func (f *Finder) FirstTimes(ctx context.Context, spans []Span) map[Span]int64 {
	times := atReplicas(ctx, f, spans, f.timesOn)
	maps.DeleteFunc(times, func(_ Span, millis int64) bool { return millis < 0 && millis != Untimed })
	return times
}

// timesOn asks a node for the first timestamps of spans; nil if it does not respond.
func (f *Finder) timesOn(ctx context.Context, node kafka.BrokerID, spans []Span) []int64 {
	if node == f.o.Node {
		return f.localTimes(ctx, spans)
	}
	times, err := timesRPC.Call(ctx, f.o.Peers, node, spans)
	if err != nil || len(times) != len(spans) { // the node is down, or runs an older release
		return nil
	}
	return times
}

// localTimes returns the first timestamps of spans of this node's replicas.
func (f *Finder) localTimes(ctx context.Context, spans []Span) []int64 {
	ctx, cancel := context.WithTimeout(ctx, countTime)
	defer cancel()
	c := f.newCounter()
	times := slices.Repeat([]int64{noTime}, len(spans))
	var inBucket []func()
	for i, s := range spans {
		switch r, err := f.o.Replica(s.ID); {
		case err != nil:
		case s.From < r.LocalStart():
			inBucket = append(inBucket, func() { times[i] = c.timeInBucket(ctx, r, s) })
		default:
			times[i] = c.firstTime(ctx, r, s)
		}
	}
	for _, find := range inBucket { // read the bucket last, because it may use up the time limit
		find()
	}
	return times
}

// timeInBucket calls firstTime through a cache, so that a group that has stopped causes only one
// download.
func (c *counter) timeInBucket(ctx context.Context, r Replica, s Span) int64 {
	from := Span{ID: s.ID, From: s.From}
	c.f.mu.Lock()
	millis, known := c.f.mu.times[from]
	c.f.mu.Unlock()
	if known {
		return millis
	}
	if millis = c.firstTime(ctx, r, s); millis >= 0 {
		c.f.mu.Lock()
		defer c.f.mu.Unlock()
		if len(c.f.mu.times) >= talliesMax {
			clear(c.f.mu.times)
		}
		c.f.mu.times[from] = millis
	}
	return millis
}

func (c *counter) firstTime(ctx context.Context, r Replica, s Span) int64 {
	atEnd := int64(noTime) // the result if no further record follows
	for from := s.From; ; {
		t := Tally{Next: from, End: s.To, untilFound: true}
		if from < s.To {
			c.advance(ctx, r, &t)
		}
		if !t.Found && t.Done() {
			return atEnd
		}
		if !t.Found {
			return noTime
		}
		runs, ok := c.timesOf(ctx, r, s.ID, &t)
		if !ok {
			return noTime
		}
		i, _ := slices.BinarySearchFunc(runs, t.first, func(run timeRun, o kafka.Offset) int {
			return cmp.Compare(run.last, o)
		})
		for _, run := range runs[i:] {
			if run.millis >= 0 {
				return run.millis
			}
			if atEnd = Untimed; run.last+1 >= s.To {
				return Untimed
			}
		}
		from = t.batch().NextOffset()
		if atEnd != Untimed {
			atEnd = noRecord // compaction has removed the rest of the batch
		} else if from, ok = c.passUntimed(ctx, r, Span{s.ID, from, s.To}); !ok {
			return noTime
		}
	}
}

// batchKey identifies a batch with its content, which compaction and truncation change.
type batchKey struct {
	id   kafka.TopicPartition
	base kafka.Offset
	crc  uint32
}

// timeRun stands for consecutive records of a batch that have the same timestamp.
type timeRun struct {
	last   kafka.Offset
	millis int64
}

// The cache of batches has at most runsMax runs, which is 4 MiB. Each batch counts as keyRuns more.
const (
	runsMax = 1 << 18
	keyRuns = 6
)

// timesOf returns the timestamps of the batch in which a tally has found its first record. They are
// cached, because many groups stand in the same batch, and a stopped one stays there.
func (c *counter) timesOf(ctx context.Context, r Replica, id kafka.TopicPartition, t *Tally) ([]timeRun, bool) {
	f, key := c.f, batchKey{id, t.batch().BaseOffset(), t.batch().CRC()}
	f.mu.Lock()
	runs, ok := f.mu.batches[key]
	f.mu.Unlock()
	if ok {
		return runs, true
	}
	b := c.batchAt(ctx, r, t.first)
	if b == nil {
		return nil, false
	}
	runs, err := c.decodeTimes(b)
	if err != nil {
		return nil, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.runs+len(runs) > runsMax {
		clear(f.mu.batches)
		f.mu.runs = 0
	}
	f.mu.batches[batchKey{id, b.BaseOffset(), b.CRC()}] = runs
	f.mu.runs += keyRuns + len(runs)
	return runs, true
}

// batchAt reads the batch with an offset into the buffer; nil if that fails within the limits.
func (c *counter) batchAt(ctx context.Context, r Replica, at kafka.Offset) record.Batch {
	for c.left > 0 && ctx.Err() == nil {
		res, err := r.Fetch(c.request(at, 1, replica.ReadUncommitted))
		if err != nil {
			return nil
		}
		c.buf, err = res.Records.AppendTo(c.buf[:0])
		res.Records.Release()
		switch b := record.Batch(c.buf); {
		case err == nil && res.Pending:
			c.awaitDownload(ctx)
		case err != nil || len(b) < record.HeaderSize || b.Size() > len(b):
			return nil
		default:
			return b[:b.Size()]
		}
	}
	return nil
}

func (c *counter) decodeTimes(b record.Batch) (runs []timeRun, err error) {
	var buffer record.Buffer
	defer buffer.Release()
	data, err := c.f.o.Codecs.Plain(&buffer, b, plainMax)
	c.left -= len(data)
	if errors.Is(err, kafka.ErrMessageTooLarge) { // use the batch's time: its records have nearly the same time
		c.left -= plainMax
		return []timeRun{{b.LastOffset(), b.MaxTimestamp()}}, nil
	}
	if err != nil {
		return nil, err
	}
	err = b.Views(data, func(v *record.View) bool {
		if n := len(runs); n > 0 && runs[n-1].millis == v.Timestamp {
			runs = runs[:n-1]
		}
		runs = append(runs, timeRun{v.Offset, v.Timestamp})
		return true
	})
	return slices.Clone(runs), err // without the spare capacity
}
