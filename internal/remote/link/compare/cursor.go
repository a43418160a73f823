package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// Call runs a request of Kafka's API on a node of this cluster, with the operator's permissions.
type Call func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error)

// sidePatience is how long a Side retries a request. It covers the restart of a broker.
const sidePatience = 2 * time.Minute

// Side is the client with which a verification or a move back reads one of a link's two clusters.
type Side struct {
	Cluster *target.Cluster
	name    string // names the side in messages
	// locate returns the leader of a partition and the topic's ID. fresh bypasses a cache.
	locate func(ctx context.Context, n source.Name, fresh bool) (kafka.BrokerID, kafka.TopicID, error)
	Call   Call
	// Spend is called with the size of each response or request that has records.
	Spend func(ctx context.Context, bytes int)
}

// Here returns the Side for this cluster. It keeps using the topics' current IDs, so it never reads
// a recreated topic. It counts the bytes that it reads in the argument read.
func Here(s *target.Cluster, call Call, read *atomic.Int64) *Side {
	first := s.Store.Image()
	locate := func(_ context.Context, n source.Name, _ bool) (kafka.BrokerID, kafka.TopicID, error) {
		if topic := first.Topic(n.Topic); topic != nil {
			if p := s.Store.Image().Partition(topic.TopicPartition(n.Index)); p != nil {
				return p.Leader, topic.ID, nil
			}
		}
		return kafka.NoLeader, kafka.TopicID{}, finding.Refusal("the topic was deleted")
	}
	spend := func(_ context.Context, bytes int) { read.Add(int64(bytes)) }
	return &Side{Cluster: s, name: "this cluster", locate: locate, Call: call, Spend: spend}
}

// There returns the Side for the source, limited to the link's rate. It keeps using the topic IDs
// in catalog, so it never reads a recreated topic.
func There(s *target.Cluster, src *source.Client, catalog *source.Catalog) *Side {
	var mu sync.Mutex
	newer := map[string]*source.Topic{}
	locate := func(ctx context.Context, n source.Name, fresh bool) (kafka.BrokerID, kafka.TopicID, error) {
		first := catalog.Topics[n.Topic]
		if fresh {
			now, err := src.Catalog(ctx, []string{n.Topic})
			if err != nil {
				return kafka.NoLeader, first.ID, err
			}
			mu.Lock()
			newer[n.Topic] = now.Topics[n.Topic]
			mu.Unlock()
		}
		mu.Lock()
		defer mu.Unlock()
		t := newer[n.Topic]
		t = cmp.Or(t, first)
		switch {
		case t.Err != nil:
			return kafka.NoLeader, first.ID, t.Err
		case t.ID != first.ID && !t.ID.IsZero() && !first.ID.IsZero():
			return kafka.NoLeader, first.ID, finding.Refusal("the topic was created anew")
		case int(n.Index) >= len(t.Partitions):
			return kafka.NoLeader, first.ID, kerr.UnknownTopicOrPartition
		}
		return t.Partitions[n.Index].Leader, first.ID, nil
	}
	call := func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		return src.Broker(int(node)).Request(ctx, req)
	}
	var limiter pace.Limiter
	rate := func() pace.Rate {
		return pace.Rate{PerSecond: float64(src.Link.BytesPerSecond), Credit: 100 * time.Millisecond}
	}
	spend := func(ctx context.Context, bytes int) {
		_ = limiter.Wait(ctx, s.Clock, rate, float64(bytes)) // the next request fails if ctx has ended
	}
	return &Side{Cluster: s, name: "the source", locate: locate, Call: call, Spend: spend}
}

// AtLeader calls try with the partition's leader until try succeeds or fails permanently, or
// sidePatience has passed.
func (d *Side) AtLeader(ctx context.Context, n source.Name, try func(context.Context, kafka.BrokerID, kafka.TopicID) error) error {
	clk := d.Cluster.Clock
	for began, fails := clk.Now(), 0; ; fails++ {
		leader, id, err := d.locate(ctx, n, fails > 0)
		if err == nil && leader < 0 {
			err = kerr.LeaderNotAvailable
		}
		if err == nil {
			once, cancel := context.WithTimeout(ctx, source.RequestMax)
			err = try(once, leader, id)
			cancel()
		}
		if err == nil {
			return nil
		}
		if !finding.Lasting(err) && clk.Now().Sub(began) > sidePatience { // make the error permanent: a new job would fail the same way
			err = finding.Refusal("failing for %s: %v", sidePatience, err)
		}
		if finding.Lasting(err) || !clock.Sleep(ctx, clk, pace.Backoff(20*time.Millisecond, target.RetryPause, fails)) {
			return fmt.Errorf("%s in %s: %w", n, d.name, err)
		}
	}
}

// Isolation levels.
const (
	ReadUncommitted int8 = iota
	readCommitted
)

// offsetAt returns the start or the end of a partition.
func (d *Side) offsetAt(ctx context.Context, leader kafka.BrokerID, n source.Name, position int64, isolation int8) (kafka.Offset, error) {
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = n.Index, position
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = isolation, []kmsg.ListOffsetsRequestTopic{{Topic: n.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	response, err := d.Call(ctx, leader, req)
	if err != nil {
		return 0, err
	}
	resp := response.(*kmsg.ListOffsetsResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, rangeread.ErrNoAnswer
	}
	answer := resp.Topics[0].Partitions[0]
	if err = kerr.ErrorForCode(answer.ErrorCode); err == nil && answer.Offset < 0 {
		err = errors.New("the leader returned no offset")
	}
	return kafka.Offset(answer.Offset), err
}

// End returns the high watermark or the last stable offset of a partition.
func (d *Side) End(ctx context.Context, n source.Name, isolation int8) (offset kafka.Offset, err error) {
	err = d.AtLeader(ctx, n, func(ctx context.Context, leader kafka.BrokerID, _ kafka.TopicID) (err error) {
		offset, err = d.offsetAt(ctx, leader, n, source.Latest, isolation)
		return err
	})
	return offset, err
}

// cursorBytes is the size of a cursor's fetches. A larger batch arrives whole.
const cursorBytes = 1 << 20

// Cursor iterates over a range of a partition. It stops at every record, including markers and
// aborted records. A read_committed fetch returns those too, so one pass serves both isolation
// levels.
type Cursor struct {
	Side        *Side
	Name        source.Name
	From, To    kafka.Offset // From rises if the log's start passes the cursor
	Uncommitted bool         // also read open transactions; aborted is then never set
	Compacted   bool

	// The current record, if ok. Its memory is valid until the next advance.
	record.View
	OK    bool
	Batch rangeread.Batches // the batches of the last response

	next    kafka.Offset // the offset of the next fetch
	skip    kafka.Offset // the offset of the last fetch; a response may repeat earlier batches
	Records record.Cursor
	buffer  record.Buffer
}

// Pair prepares two cursors for use by one goroutine, which must call release when it is done.
func Pair(a, b *Cursor) (release func()) {
	a.buffer.Twin, b.buffer.Twin = &b.buffer, &a.buffer
	return func() {
		a.release()
		b.release()
	}
}

// release returns the memory of the current batch.
func (c *Cursor) release() {
	c.buffer.Release()
	c.Records, c.View = record.Cursor{}, record.View{}
}

// Advance moves to the next record, or clears ok.
func (c *Cursor) Advance(ctx context.Context) error {
	for c.OK = false; ; {
		var err error
		switch {
		case c.Batch.Batch != nil && c.Records.Next() && c.Records.View(&c.View):
			if c.Offset >= c.From {
				c.OK = c.Offset < c.To
				return nil
			}
		case c.Records.Err != nil:
			err = c.unreadable(c.Records.Err)
		case c.Batch.Next():
			err = c.beginBatch(ctx)
		case max(c.next, c.From) >= c.To:
			return nil
		default:
			err = c.fetch(ctx)
		}
		if err != nil {
			return err
		}
	}
}

func (c *Cursor) unreadable(err error) error {
	return finding.Refusal("%s in %s: the batch at offset %d cannot be read: %v", c.Name, c.Side.name, c.Batch.BaseOffset(), err)
}

func (c *Cursor) beginBatch(ctx context.Context) error {
	c.release()
	b := c.Batch.Batch
	if b.NextOffset() <= c.skip {
		return nil
	}
	data, err := c.Side.Cluster.Codecs.Borrow(ctx, &c.buffer, b, source.ResponseMax)
	if err != nil {
		return cmp.Or(ctx.Err(), c.unreadable(err))
	}
	c.Records = b.Cursor(data)
	return nil
}

// fetch reads the next batches, and advances next.
func (c *Cursor) fetch(ctx context.Context) error {
	c.release()
	at, size, empty := max(c.next, c.From), 0, 0
	c.Batch, c.skip = rangeread.Batches{}, at
	err := c.Side.AtLeader(ctx, c.Name, func(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID) error {
		answer, err := c.fetchAt(ctx, leader, id, at)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			if start, err := c.Side.offsetAt(ctx, leader, c.Name, source.Earliest, ReadUncommitted); err == nil && start > at {
				c.From = start
				return nil
			}
		}
		if err != nil {
			return fmt.Errorf("fetch offset %d: %w", at, err)
		}
		if answer.RecordBatches, _, err = source.WholeBatches(c.Side.Cluster.Codecs, answer.RecordBatches); err != nil {
			return err
		}
		for w := answer.Batches(); w.Next(); {
			c.next = max(c.next, w.NextOffset())
		}
		if c.next > at {
			c.Batch, size = answer.Batches(), len(answer.RecordBatches)
			return nil
		}
		if answer.Throttled {
			return fmt.Errorf("a quota holds back the records from offset %d on", at)
		}
		// One empty response does not prove a gap in the offsets: a slow disk or bucket also causes
		// one.
		if empty++; c.Compacted && answer.End > at && empty > 3 {
			c.next = answer.End
			return nil
		}
		return fmt.Errorf("no record arrives from offset %d on; the readable records end at %d", at, answer.End)
	})
	c.Side.Spend(ctx, size)
	return err
}

func (c *Cursor) fetchAt(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID, at kafka.Offset) (*rangeread.Result, error) {
	from := rangeread.Position{Topic: c.Name.Topic, ID: id, Partition: c.Name.Index, Offset: at, MaxBytes: cursorBytes}
	req := rangeread.Request{From: []rangeread.Position{from}, Uncommitted: c.Uncommitted, MaxBytes: cursorBytes, Wait: 500 * time.Millisecond}
	results, err := req.Send(ctx, func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		return c.Side.Call(ctx, leader, req)
	})
	if err != nil {
		return nil, err
	}
	return &results[0], results[0].Err
}
