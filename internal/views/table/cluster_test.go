package table

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/peertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/registry"
)

// cluster is a topic named orders on nodes that share a bucket. Its partitions are in memory, and
// every node can read them while it leads.
type cluster struct {
	t      testing.TB
	bucket bucket.Bucket
	meta   *clustertest.Metadata
	mu     *state

	isolated error // of barriers, if meta is outdated
	memory   memory.Limit
	schemas  registry.Schemas
	view     func(kafka.BrokerID) bucket.Bucket // what a new process of a node sees; nil for the bucket itself
}

type state struct {
	sync.Mutex
	nodes map[kafka.BrokerID]*process
	logs  [][]record.Record     // by partition
	wrote [][]kafka.LeaderEpoch // the epoch of each record
	start []kafka.Offset
	// deletes has the offset below which compaction has removed tombstones, by partition.
	deletes map[int32]kafka.Offset

	stalled kafka.BrokerID          // its reads do not end
	delays  map[int32]time.Duration // of each read, by partition
	fenced  error                   // of all nodes
}

var topicID = kafka.TopicID{15: 7}

func newCluster(t testing.TB, b bucket.Bucket, partitions int, settings map[string]string) *cluster {
	return newClusterAt(t, b, partitions, settings, compat.Newest)
}

func newClusterAt(t testing.TB, b bucket.Bucket, partitions int, settings map[string]string, level compat.Level) *cluster {
	c := &cluster{t: t, bucket: b, meta: clustertest.NewMetadata(metadata.Empty()), mu: new(state)}
	c.mu.nodes = map[kafka.BrokerID]*process{}
	c.mu.logs, c.mu.start, c.mu.wrote = make([][]record.Record, partitions), make([]kafka.Offset, partitions), make([][]kafka.LeaderEpoch, partitions)
	keys := map[string]string{config.TableKey: config.TableIceberg}
	maps.Copy(keys, settings)
	c.meta.Apply(clustertest.Formed("cluster", level),
		clustertest.Created("orders", topicID, keys, clustertest.InSync(partitions, 1)...))
	return c
}

// lead makes a node the leader of a partition.
func (c *cluster) lead(partition int32, id kafka.BrokerID) {
	c.meta.Apply(clustertest.Elected(kafka.TopicPartition{Topic: topicID, Partition: partition}, id))
}

// start starts a node and kill ends it.
func (c *cluster) start(id kafka.BrokerID) *process {
	b := c.bucket
	if c.view != nil {
		b = c.view(id)
	}
	s := New(Options{
		NodeID: id, Metadata: c.meta, Config: config.NewLive(config.Default()), Bucket: b, Log: &nodeLog{c, id}, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler),
		Memory: c.memory, Schemas: c.schemas, Barrier: func(context.Context) error { return c.isolated },
		ChangeErasures: func(_ context.Context, cmd metadata.ChangeErasures, _ bool) error { return c.meta.Execute(cmd) },
		Fenced: func() error {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.mu.fenced
		},
		Peers: &peertest.Endpoint{Send: func(ctx context.Context, to kafka.BrokerID, m peer.Method, body []byte) ([]byte, error) {
			c.mu.Lock()
			n := c.mu.nodes[to]
			c.mu.Unlock()
			if n == nil {
				return nil, errors.New("not connected")
			}
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(n.ctx, cancel)() // the connection ends with the process
			return n.o.Peers.(*peertest.Endpoint).Receive(ctx, id, m, body)
		}},
	})
	ctx, cancel := context.WithCancel(context.Background())
	stop := testkit.Run(c.t, s.Run)
	p := &process{s, ctx, func() { cancel(); stop() }}
	c.mu.Lock()
	c.mu.nodes[id] = p
	c.mu.Unlock()
	return p
}

// process is a Service that runs.
type process struct {
	*Service
	ctx  context.Context // ends with the process
	stop func()
}

func (c *cluster) kill(id kafka.BrokerID) {
	c.mu.Lock()
	s := c.mu.nodes[id]
	delete(c.mu.nodes, id)
	c.mu.Unlock()
	if s != nil {
		s.stop()
	}
}

func (c *cluster) produce(partition int, records ...record.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		r.Offset = kafka.Offset(len(c.mu.logs[partition]))
		c.mu.logs[partition] = append(c.mu.logs[partition], r)
		c.mu.wrote[partition] = append(c.mu.wrote[partition], c.epoch(int32(partition)))
	}
}

// directory returns the table's directory in the bucket.
func (c *cluster) directory() string {
	return Directory(c.meta.Image(), c.meta.Image().Topic("orders"))
}

func (c *cluster) epoch(partition int32) kafka.LeaderEpoch {
	return c.meta.Image().Partition(kafka.TopicPartition{Topic: topicID, Partition: partition}).LeaderEpoch
}

// lose removes records at the end of a partition, as an unclean election does.
func (c *cluster) lose(partition int32, n int) {
	c.mu.Lock()
	keep := max(0, len(c.mu.logs[partition])-n)
	c.mu.logs[partition], c.mu.wrote[partition] = c.mu.logs[partition][:keep:keep], c.mu.wrote[partition][:keep:keep]
	c.mu.Unlock()
	c.lead(partition, 1+kafka.BrokerID(n%3))
}

// nodeLog is a node's view of the partitions.
type nodeLog struct {
	c  *cluster
	id kafka.BrokerID
}

func (l *nodeLog) Bounds(p kafka.TopicPartition) (start, end kafka.Offset, epoch kafka.LeaderEpoch, err error) {
	at := l.c.meta.Image().Partition(p)
	if at.Leader != l.id {
		return 0, 0, 0, kafka.ErrNotLeaderOrFollower.With("broker %d leads", at.Leader)
	}
	end, err = l.EndOfEpoch(context.Background(), p, at.LeaderEpoch) // a node that does not know that it was replaced has no later records
	return l.c.mu.start[p.Partition], end, at.LeaderEpoch, err
}

func (l *nodeLog) DeletesRemovedBelow(p kafka.TopicPartition) (kafka.Offset, error) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return l.c.mu.deletes[p.Partition], nil
}

func (l *nodeLog) EndOfEpoch(_ context.Context, p kafka.TopicPartition, epoch kafka.LeaderEpoch) (kafka.Offset, error) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	wrote := l.c.mu.wrote[p.Partition]
	end := slices.IndexFunc(wrote, func(e kafka.LeaderEpoch) bool { return e > epoch })
	if end < 0 {
		end = len(wrote)
	}
	return kafka.Offset(end), nil
}

func (l *nodeLog) Read(ctx context.Context, p kafka.TopicPartition, from kafka.Offset, _ int, each func(*record.Record) error) (kafka.Offset, error) {
	l.c.mu.Lock()
	records, stalled, delay := l.c.mu.logs[p.Partition], l.c.mu.stalled == l.id, l.c.mu.delays[p.Partition]
	wrote, erased := l.c.mu.wrote[p.Partition], l.c.meta.Image().Erased(p)
	l.c.mu.Unlock()
	if stalled {
		<-ctx.Done()
		return from, ctx.Err()
	}
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return from, ctx.Err()
		}
	}
	end := min(kafka.Offset(len(records)), from+100)
	for i := max(0, from-2); i < end; i++ { // a batch may begin below
		if records[i].Sequence == aborted || erased.Has(wrote[i], i) {
			continue
		}
		if err := each(&records[i]); err != nil {
			return from, err
		}
	}
	return end, nil
}

// aborted marks records that consumers do not get, in the field Sequence.
const aborted = -7

func json1(format string, args ...any) record.Record {
	return record.Record{Timestamp: 1_790_000_000_000, Value: fmt.Appendf(nil, format, args...)}
}

// bubble runs f with a simulated clock.
func bubble(t *testing.T, f func(*testing.T)) {
	parquet.Zstd = zstd.Codec{Level: zstd.DefaultLevel} // its decoders have channels, which another bubble cannot use
	synctest.Test(t, f)
}
