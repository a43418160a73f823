package bounds

import (
	"context"
	"errors"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
)

// noTime stands for an unknown timestamp in a response.
const noTime = -1

// plainMax limits the bytes that are decompressed to find the time of one record.
const plainMax = 2 << 20

// FirstTimes returns the timestamp of the first record of each span, in milliseconds since 1970.
// Markers and aborted records are not records; see Tally. The result lacks spans without a record,
// and spans that could not be read within the limits of Skipped.
func (f *Finder) FirstTimes(ctx context.Context, spans []Span) map[Span]int64 {
	times := f.atReplicas(ctx, spans, f.timesOn)
	maps.DeleteFunc(times, func(_ Span, millis int64) bool { return millis < 0 })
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
	c := counter{f: f, left: countBytes, wake: make(chan struct{}, 1)}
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
	if millis = c.firstTime(ctx, r, s); millis != noTime {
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
	t := Tally{Next: s.From, End: s.To, untilFound: true}
	c.advance(ctx, r, &t)
	for t.Found && c.left > 0 && ctx.Err() == nil {
		res, err := r.Fetch(c.request(t.first, 1, replica.ReadUncommitted))
		if err != nil {
			break
		}
		c.buf, err = res.Records.AppendTo(c.buf[:0])
		res.Records.Release()
		if err != nil {
			break
		}
		if !res.Pending {
			return c.timeAt(t.first)
		}
		c.awaitDownload(ctx)
	}
	return noTime
}

// timeAt returns the timestamp of the record at an offset of the first batch in the buffer.
func (c *counter) timeAt(offset kafka.Offset) int64 {
	b := record.Batch(c.buf)
	if len(b) < record.HeaderSize || b.Size() > len(b) {
		return noTime
	}
	b = b[:b.Size()]
	var buffer record.Buffer
	defer buffer.Release()
	data, err := c.f.o.Codecs.Plain(&buffer, b, plainMax)
	c.left -= len(data)
	if errors.Is(err, kafka.ErrMessageTooLarge) { // use the batch's time: its records have nearly the same time
		c.left -= plainMax
		return b.MaxTimestamp()
	}
	millis := b.MaxTimestamp() // the fallback if compaction has removed the rest of the batch
	if err == nil {
		err = b.Views(data, func(v *record.View) bool {
			if v.Offset >= offset {
				millis = v.Timestamp
			}
			return v.Offset < offset
		})
	}
	if err != nil {
		return noTime
	}
	return millis
}
