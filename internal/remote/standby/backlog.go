package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// An hour's backlog is thousands of small packs, and a request takes about as long for a small one
// as for a large one. So a node plans the reads for many packs at once, assuming that each entry
// will be appended. It sends these requests concurrently, and then appends the entries in order.
// Only one such set of reads is in memory.

// holeBytesMax is how much of other partitions' records a read includes to save a request.
const holeBytesMax = 32 << 10

// backlog appends the entries of packs to the logs, during one poll.
type backlog struct {
	r       *reader
	all     map[kafka.TopicPartition]*led
	lacking map[string]int64 // by the key of a pack: the size of its entries that the logs lack
	behind  int64            // the sum of lacking
	moved   bool             // the current pass has appended something

	reads    []*packRead
	bytes    int64                 // the total size of reads
	expected map[*led]kafka.Offset // the log ends after reads
}

// packRead is one request for entries of a pack.
type packRead struct {
	pack     *opened
	entries  []*format.PackEntry
	from, to int64 // byte positions
	content  []byte
	err      error
}

func (b *backlog) count(key string, bytes int64) {
	b.lacking[key] += bytes
	b.behind += bytes
}

// countPack counts again what the logs lack of a pack.
func (b *backlog) countPack(o *opened) {
	b.count(o.Key, -b.lacking[o.Key])
	for i := range o.index.Entries {
		if e := &o.index.Entries[i]; b.r.lacks(b.all[e.Partition], e) {
			b.count(o.Key, e.Length)
		}
	}
}

// pass goes through the packs once, and appends the entries that continue a log.
func (b *backlog) pass(ctx context.Context, objects []format.PackObject) error {
	b.moved = false
	b.r.publishBehind(b.behind)
	needed := lists.Filter(objects, func(o format.PackObject) bool { return b.lacking[o.Key] > 0 })
	for o, err := range b.r.indexes(ctx, slices.All(needed)) {
		if err != nil {
			return err
		}
		b.countPack(o)
		for i := range o.index.Entries {
			b.plan(o, &o.index.Entries[i])
			if len(b.reads) < readsAtOnce && b.bytes < b.r.s.o.Memory.Scale(readBytes) {
				continue
			}
			if err := b.flush(ctx); err != nil {
				return err
			}
		}
	}
	return b.flush(ctx)
}

// plan adds an entry to the next reads if it will continue its log.
func (b *backlog) plan(o *opened, e *format.PackEntry) {
	p := b.all[e.Partition]
	if !b.r.lacks(p, e) || b.r.holds(p) || b.r.loadsCompacted(p) || !follows(p, e) && e.Start > b.expected[p] {
		return
	}
	b.expected[p] = max(b.expected[p], e.End)
	if n := len(b.reads); n == 0 || b.reads[n-1].pack != o || e.Position-b.reads[n-1].to > holeBytesMax {
		b.reads = append(b.reads, &packRead{pack: o, from: e.Position, to: e.Position})
	}
	read := b.reads[len(b.reads)-1]
	read.entries = append(read.entries, e)
	b.bytes += e.Position + e.Length - read.to
	read.to = e.Position + e.Length
}

// flush does the planned reads, and appends their entries.
func (b *backlog) flush(ctx context.Context) error {
	o := &b.r.s.o
	var requests sync.WaitGroup
	for _, read := range b.reads {
		requests.Go(func() {
			read.content = make([]byte, read.to-read.from)
			if n, err := o.Bucket.ReadAt(ctx, read.pack.Key, read.content, read.from); n < len(read.content) {
				read.err = errors.Join(err, errShort)
			}
		})
	}
	requests.Wait()
	for _, read := range b.reads {
		if err := b.append(ctx, read); err != nil {
			return err
		}
	}
	for p := range b.expected { // do not let reading run ahead of the disks; after an error it does so anyway
		_ = p.feed().Await(ctx, p.LogEnd(), o.Clock.Now().Add(appendWait))
	}
	b.reads = nil
	b.bytes = 0
	clear(b.expected)
	b.r.publishBehind(b.behind)
	return ctx.Err()
}

func (b *backlog) append(ctx context.Context, read *packRead) error {
	r := b.r
	key := read.pack.Key
	if read.err != nil {
		if r.final && (errors.Is(read.err, bucket.ErrNotFound) || !bucket.IsError(read.err)) { // it was lost after its index was read
			r.damaged[key] = r.isDamaged(key)
			r.outdated = true
		}
		return fmt.Errorf("read %s: %w", key, read.err)
	}
	for _, e := range read.entries {
		own := read.content[e.Position-read.from:][:e.Length]
		p := b.all[e.Partition]
		if err := e.Check(own); err != nil { // the other partitions continue
			r.isDamagedEntry(key, e)
			p.waits = fmt.Sprintf("the pack %s is damaged: %v", key, err)
			continue
		}
		if r.usable(p) && r.append(ctx, p, read.pack, e, own) {
			b.moved = true
		}
		if e.End <= p.LogEnd() {
			b.count(key, -e.Length)
		}
	}
	return nil
}
