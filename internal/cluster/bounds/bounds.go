package bounds

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
)

// Bounds are the log start offset and the high watermark of a partition.
type Bounds struct{ Start, End kafka.Offset }

// Options configure a Finder.
type Options struct {
	Node  kafka.BrokerID
	Image func() *metadata.Image
	// Local returns the bounds of this node's replica; false if it has none, or does not know its
	// high watermark yet.
	Local func(kafka.TopicPartition) (Bounds, bool)
	// Led returns the start and the end of a log; false unless this node leads the partition.
	Led func(kafka.TopicPartition) (Bounds, bool)
	// LogEnd returns the end of this node's replica; false if it has none.
	LogEnd func(kafka.TopicPartition) (kafka.Offset, bool)
	// EpochEnd answers a query if this node is the leader that it asks; NoOffset if the log knows
	// no end of the epoch.
	EpochEnd func(context.Context, EpochQuery) (kafka.Offset, error)
	// Replica returns this node's replica of a partition.
	Replica func(kafka.TopicPartition) (Replica, error)
	// Coordinated returns this node's open transactions that include one of the partitions.
	Coordinated func(context.Context, []kafka.TopicPartition) []Named
	// Peers is nil on a node without peers.
	Peers peer.Endpoint
	// MaxAge returns how long HasRecord may use a cached response of another node.
	MaxAge func() time.Duration
	Clock  clock.Clock
	Codecs *record.Codecs // the node's; nil for private codecs
}

// Finder finds the bounds of partitions. It is safe for concurrent use.
type Finder struct {
	o    Options
	wake chan struct{}
	mu   struct {
		contain.Mutex
		wanted  map[kafka.TopicPartition]bool
		known   map[kafka.TopicPartition]known
		tallies map[Span]Tally // cached results, because a group that has read everything asks for the same span again
		times   map[Span]int64 // cached timestamp of the first record in the bucket from Span.From on; Span.To is 0
		batches map[batchKey][]timeRun
		untimed map[kafka.TopicPartition][]Span // ranges without a timestamp; see untimed.go
		runs    int                             // the size of batches; see runsMax
	}
}

type known struct {
	Bounds
	at time.Time
}

const (
	// callTime limits how long a silent leader delays a scrape of the metrics.
	callTime = time.Second
	// callPartitions limits the partitions per call, because connections between nodes also carry
	// heartbeats.
	callPartitions = 10_000
)

// New returns a Finder, and registers the handlers that answer other nodes' queries. HasRecord
// works only while Run runs.
func New(o Options) *Finder {
	o.Codecs = cmp.Or(o.Codecs, new(record.Codecs))
	f := &Finder{o: o, wake: make(chan struct{}, 1)}
	f.mu.wanted, f.mu.known = map[kafka.TopicPartition]bool{}, map[kafka.TopicPartition]known{}
	f.mu.tallies, f.mu.times = map[Span]Tally{}, map[Span]int64{}
	f.mu.batches = map[batchKey][]timeRun{}
	if o.Peers != nil {
		headsRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, spans []Span) ([]Head, error) {
			return f.localHeads(ctx, spans), nil
		})
		epochEndsRPC.Handle(o.Peers, f.serveEpochEnds)
		serve(o.Peers, boundsRPC, o.Local)
		serve(o.Peers, logBoundsRPC, o.Led)
		skippedRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, spans []Span) ([]int64, error) {
			return f.count(ctx, spans), nil
		})
		timesRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, spans []Span) ([]int64, error) {
			return f.localTimes(ctx, spans), nil
		})
	}
	return f
}

type boundsCall = peer.RPC[[]kafka.TopicPartition, []Bounds]

func serve(peers peer.Endpoint, call boundsCall, of func(kafka.TopicPartition) (Bounds, bool)) {
	call.Handle(peers, func(_ context.Context, _ peer.Identity, ids []kafka.TopicPartition) ([]Bounds, error) {
		all := make([]Bounds, len(ids))
		for i, id := range ids {
			var ok bool
			if all[i], ok = of(id); !ok {
				all[i] = Bounds{kafka.NoOffset, kafka.NoOffset}
			}
		}
		return all, nil
	})
}

// addKnown adds the bounds in a response to found. ids are the partitions that were asked for.
func addKnown(response []Bounds, ids []kafka.TopicPartition, found map[kafka.TopicPartition]Bounds) {
	if len(response) != len(ids) {
		return
	}
	for i, b := range response {
		if b.End >= 0 {
			found[ids[i]] = b
		}
	}
}

// Find returns the bounds of partitions. It leaves out partitions whose leader does not respond,
// unless this node has a replica.
func (f *Finder) Find(ctx context.Context, ids []kafka.TopicPartition) map[kafka.TopicPartition]Bounds {
	found := f.askLeaders(ctx, ids)
	for _, id := range ids {
		if _, ok := found[id]; ok {
			continue
		}
		if b, ok := f.o.Local(id); ok {
			found[id] = b
		}
	}
	return found
}

// AtLeaders is like Find, but uses only the answers of leaders, because a follower's high watermark
// may not include all acknowledged records yet.
func (f *Finder) AtLeaders(ctx context.Context, ids []kafka.TopicPartition) map[kafka.TopicPartition]Bounds {
	return f.atLeaders(ctx, ids, boundsRPC, f.o.Local)
}

// OfLogs is like AtLeaders, but returns the log end in place of the high watermark. With acks=1,
// and after an election, the high watermark may not include all acknowledged records.
func (f *Finder) OfLogs(ctx context.Context, ids []kafka.TopicPartition) map[kafka.TopicPartition]Bounds {
	return f.atLeaders(ctx, ids, logBoundsRPC, f.o.Led)
}

func (f *Finder) atLeaders(
	ctx context.Context, ids []kafka.TopicPartition, call boundsCall, local func(kafka.TopicPartition) (Bounds, bool),
) map[kafka.TopicPartition]Bounds {
	img, byLeader := f.o.Image(), map[kafka.BrokerID][]kafka.TopicPartition{}
	for _, id := range ids {
		if p := img.Partition(id); p != nil && p.Leader != kafka.NoLeader && (p.Leader == f.o.Node || f.o.Peers != nil) {
			byLeader[p.Leader] = append(byLeader[p.Leader], id)
		}
	}
	own := byLeader[f.o.Node]
	delete(byLeader, f.o.Node)
	found := f.ask(ctx, call, byLeader)
	for _, id := range own {
		if b, ok := local(id); ok {
			found[id] = b
		}
	}
	return found
}

// askLeaders asks the leaders for the bounds of the partitions of which this node has no in-sync
// replica.
func (f *Finder) askLeaders(ctx context.Context, ids []kafka.TopicPartition) map[kafka.TopicPartition]Bounds {
	byLeader := map[kafka.BrokerID][]kafka.TopicPartition{}
	for _, id := range ids {
		if leader, ask := f.elsewhere(id); ask && leader != kafka.NoLeader {
			byLeader[leader] = append(byLeader[leader], id)
		}
	}
	return f.ask(ctx, boundsRPC, byLeader)
}

func (f *Finder) ask(
	ctx context.Context, call boundsCall, byLeader map[kafka.BrokerID][]kafka.TopicPartition,
) map[kafka.TopicPartition]Bounds {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	found := map[kafka.TopicPartition]Bounds{}
	var mu sync.Mutex
	add := func(response []Bounds, ids []kafka.TopicPartition) {
		mu.Lock()
		defer mu.Unlock()
		addKnown(response, ids, found)
	}
	var calls contain.Group
	for leader, ids := range byLeader {
		calls.Go(func() {
			for ids := range slices.Chunk(ids, callPartitions) {
				response, err := call.Call(ctx, f.o.Peers, leader, ids)
				if err != nil { // the leader is down, or runs an older release
					return
				}
				add(response, ids)
			}
		})
	}
	calls.Wait()
	return found
}

// elsewhere reports whether only the leader knows the bounds of a partition, because this node has
// no replica that is in sync.
func (f *Finder) elsewhere(id kafka.TopicPartition) (leader kafka.BrokerID, ok bool) {
	p := f.o.Image().Partition(id)
	if p == nil || f.o.Peers == nil || slices.Contains(p.ISR, f.o.Node) {
		return kafka.NoLeader, false
	}
	return p.Leader, true
}

// HasRecord reports whether a partition may have the record at an offset. It does not block: if
// another node has to be asked, HasRecord returns true, and a later call uses the response.
func (f *Finder) HasRecord(id kafka.TopicPartition, at kafka.Offset) bool {
	b, ok := f.o.Local(id)
	if _, ask := f.elsewhere(id); ask {
		b, ok = f.recent(id)
	}
	if !ok {
		return f.o.Image().Partition(id) != nil
	}
	return b.Start <= at && at < b.End
}

// recent returns the bounds from a recent response of the leader. If there is none, it makes Run
// ask the leader.
func (f *Finder) recent(id kafka.TopicPartition) (Bounds, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if k, ok := f.mu.known[id]; ok && !f.outdated(k) {
		return k.Bounds, true
	}
	f.mu.wanted[id] = true
	chans.Signal(f.wake)
	return Bounds{}, false
}

func (f *Finder) outdated(k known) bool { return f.o.Clock.Now().Sub(k.at) > f.o.MaxAge() }

// takeWanted returns the partitions that HasRecord needs, and forgets outdated responses.
func (f *Finder) takeWanted() []kafka.TopicPartition {
	f.mu.Lock()
	defer f.mu.Unlock()
	ids := slices.Collect(maps.Keys(f.mu.wanted))
	clear(f.mu.wanted)
	maps.DeleteFunc(f.mu.known, func(_ kafka.TopicPartition, k known) bool { return f.outdated(k) })
	return ids
}

// Run queries other nodes on behalf of HasRecord until ctx ends.
func (f *Finder) Run(ctx context.Context) {
	for {
		select {
		case <-f.wake:
		case <-ctx.Done():
			return
		}
		found, now := f.askLeaders(ctx, f.takeWanted()), f.o.Clock.Now()
		f.mu.Lock()
		for id, b := range found {
			f.mu.known[id] = known{b, now}
		}
		f.mu.Unlock()
	}
}

// OnReplicas returns o with the functions that read this node's replicas.
func (o Options) OnReplicas(replicas *replica.Manager) Options {
	o.Local = func(id kafka.TopicPartition) (Bounds, bool) {
		p, err := replicas.Partition(id)
		if err != nil {
			return Bounds{}, false
		}
		end, known := p.KnownHighWatermark()
		return Bounds{Start: p.LogStart(), End: end}, known
	}
	o.Led = func(id kafka.TopicPartition) (Bounds, bool) {
		p, err := replicas.Partition(id)
		if err != nil {
			return Bounds{}, false
		}
		s, err := p.Bounds(kafka.NoLeaderEpoch)
		return Bounds{Start: s.LogStart, End: s.LogEnd}, err == nil
	}
	o.LogEnd = func(id kafka.TopicPartition) (kafka.Offset, bool) {
		p, err := replicas.Partition(id)
		if err != nil {
			return 0, false
		}
		return p.LogEnd(), true
	}
	o.EpochEnd = func(ctx context.Context, q EpochQuery) (kafka.Offset, error) {
		p, err := replicas.Partition(q.ID)
		if err != nil {
			return 0, err
		}
		end, err := p.EndOffsetForEpochSoon(ctx, q.Earlier, q.Current)
		return end.Offset, err
	}
	o.Replica = func(id kafka.TopicPartition) (Replica, error) {
		p, err := replicas.Partition(id)
		if err != nil {
			return nil, err
		}
		return p, nil
	}
	return o
}
