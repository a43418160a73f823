package bounds

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// Span is a range of offsets of a partition, below its high watermark.
type Span struct {
	ID       kafka.TopicPartition
	From, To kafka.Offset
}

// Skipped returns how many offsets of each span do not count as lag, such as transaction markers;
// see Tally. The time spent and the bytes read are limited. The shortest spans are counted first,
// and the counts of other spans may be too low.
func (f *Finder) Skipped(ctx context.Context, spans []Span) map[Span]int64 {
	return atReplicas(ctx, f, spans, f.skippedOn)
}

// atReplicas computes a value for each span, on a node that has an in-sync replica of the span's
// partition. The function on queries one node, and may answer only for the first spans.
func atReplicas[V any](
	ctx context.Context, f *Finder, spans []Span, on func(context.Context, kafka.BrokerID, []Span) []V,
) map[Span]V {
	byNode := map[kafka.BrokerID][]Span{}
	for _, s := range shortestFirst(spans) {
		node, ask := f.elsewhere(s.ID)
		if !ask {
			node = f.o.Node
		}
		if node != kafka.NoLeader && (!ask || len(byNode[node]) < callPartitions) {
			byNode[node] = append(byNode[node], s)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	all := make(map[Span]V, len(spans))
	answers := peer.AskAll(byNode, func(node kafka.BrokerID, spans []Span) []V { return on(ctx, node, spans) })
	for node, values := range answers {
		for i, v := range values {
			all[byNode[node][i]] = v
		}
	}
	return all
}

// shortestFirst returns the distinct non-empty spans, sorted by length.
func shortestFirst(spans []Span) []Span {
	different := map[Span]bool{}
	for _, s := range spans {
		if s.From < s.To {
			different[s] = true
		}
	}
	return slices.SortedFunc(maps.Keys(different), func(a, b Span) int { return cmp.Compare(a.To-a.From, b.To-b.From) })
}

// skippedOn asks a node how many offsets in each span do not count as lag. The result may cover
// only the first spans, and is empty if the node does not respond.
func (f *Finder) skippedOn(ctx context.Context, node kafka.BrokerID, spans []Span) []int64 {
	if node == f.o.Node {
		return f.count(ctx, spans)
	}
	counts, err := skippedRPC.Call(ctx, f.o.Peers, node, spans)
	if err != nil || len(counts) != len(spans) {
		return nil
	}
	return counts
}

// Replica is a replica on this node. *[replica.Partition] implements it and documents the methods.
type Replica interface {
	LocalStart() kafka.Offset
	Fetch(replica.FetchRequest) (replica.FetchResult, error)
	Producers() ([]log.ProducerState, error)
}

// Limits on the work of counting skipped offsets for one request, such as a scrape of the metrics.
const (
	countTime  = callTime / 2
	countBytes = 64 << 20
	talliesMax = 20_000 // tallies kept for later requests
)

// counter holds the buffers and the remaining read budget of one request.
type counter struct {
	f        *Finder
	left     int // bytes that may still be read
	searched int // bytes read in search of a timestamp; see untimed.go
	buf      []byte
	wake     chan struct{}
	// plain has each replica's last tally that has met only ordinary records. It also holds for the
	// spans of other groups that start in the same batch.
	plain map[Replica]Tally
}

func (f *Finder) newCounter() *counter {
	return &counter{f: f, left: countBytes, wake: make(chan struct{}, 1), plain: map[Replica]Tally{}}
}

// count returns the number of skipped offsets in each span, reading this node's replicas; see
// Tally.
func (f *Finder) count(ctx context.Context, spans []Span) []int64 {
	return lists.Map(f.localHeads(ctx, spans), func(h Head) int64 { return h.Skipped })
}

// tally counts the skipped offsets of a span, within the limits of time and bytes. It resumes a
// count that an earlier request left unfinished.
func (c *counter) tally(ctx context.Context, r Replica, s Span, inBucket bool) Tally {
	c.f.mu.Lock()
	t, known := c.f.mu.tallies[s]
	c.f.mu.Unlock()
	if !known {
		t = Tally{Next: s.From, End: s.To}
	}
	before := t.Next
	readable := c.advance(ctx, r, &t)
	if readable && t.Next > before && (inBucket || t.bytes > tallyStep) {
		c.f.mu.Lock()
		if len(c.f.mu.tallies) >= talliesMax {
			clear(c.f.mu.tallies)
		}
		c.f.mu.tallies[s] = t
		c.f.mu.Unlock()
	}
	return t
}

// advance continues a tally as far as the limits allow. It returns false if it meets offsets that
// cannot be read, which count as lag.
func (c *counter) advance(ctx context.Context, r Replica, t *Tally) bool {
	from, fresh := t.Next, t.bytes == 0
	if known := c.plain[r]; fresh && known.Found && known.End == t.End &&
		known.batch().BaseOffset() <= from && from < min(known.batch().NextOffset(), t.End) {
		*t = known
		t.first = from
		return true
	}
	readable := c.readOn(ctx, r, t)
	if fresh && t.Found && !t.transactions && t.Skipped == 0 {
		c.plain[r] = *t
	}
	return readable
}

// readOn reads for advance. The first read of a tally is small, and only the time limits it, so
// that a few long counts do not leave the other spans without any result.
func (c *counter) readOn(ctx context.Context, r Replica, t *Tally) bool {
	for isolation := replica.ReadCommitted; !t.Done() && (c.left > 0 || t.bytes == 0) && ctx.Err() == nil; {
		from, found := t.Next, t.Found
		res, err := c.read(r, t, isolation)
		if !found {
			t.unstable = isolation == replica.ReadUncommitted
		}
		switch {
		case err != nil:
			return false
		case res.Pending:
			c.awaitDownload(ctx)
		case t.Next > from:
		case isolation == replica.ReadCommitted: // the read stopped at an open transaction
			isolation = replica.ReadUncommitted
		default:
			return false
		}
	}
	return true
}

func (c *counter) awaitDownload(ctx context.Context) {
	select {
	case <-c.wake:
	case <-ctx.Done():
	}
}

func (c *counter) request(from kafka.Offset, maxBytes int, isolation replica.Isolation) replica.FetchRequest {
	return replica.FetchRequest{
		From: from, MaxBytes: maxBytes, MinOneBatch: true, Isolation: isolation, AnyReplica: true, Wake: c.wake,
		LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
	}
}

// read fetches once, adds the batches to a tally, and releases them.
func (c *counter) read(r Replica, t *Tally, isolation replica.Isolation) (replica.FetchResult, error) {
	res, err := r.Fetch(c.request(t.Next, t.Wants(), isolation))
	if err != nil {
		return res, err
	}
	defer res.Records.Release()
	if file, position, length := res.Records.File(); length > int64(t.Wants()) { // the first batch is too large: read only its header
		c.buf = slices.Grow(c.buf[:0], record.HeaderSize)[:record.HeaderSize]
		_, err = file.ReadAt(c.buf, position)
	} else {
		c.buf, err = res.Records.AppendTo(c.buf[:0])
	}
	c.left -= len(c.buf)
	if err == nil && !res.Pending {
		t.Add(c.buf, res.Aborted)
		t.Pass(res.Next)
	}
	return res, err
}
