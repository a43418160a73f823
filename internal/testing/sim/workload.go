package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

// topic is the main topic of the workload.
const topic = "t"

// workload contains the clients of a run.
type workload struct {
	*cluster
	producerRate pace.Rate // of the bytes of each producer; zero for no limit
	light        bool      // the clients send few and small records, and seldom overwrite a key
	history      *history
	ctx          context.Context // ends with the safety phase
	calm         chan struct{}   // closed when the faults end
	cancel       context.CancelFunc
	lost         context.Context // ends with the cluster: franz-go can wait for ever for a transaction
	lose         context.CancelFunc
	abandoned    context.Context // ends, and ends lost, when stop finds clients stuck
	abandon      context.CancelFunc
	running      sync.WaitGroup
	acked        atomic.Int64
	kv           compacted
	txns         transactions
	loose        loose
	trimmed      trimmed
	pipelined    pipelined

	// Each of these fields is written by one client, and read after the clients have ended.
	configAcked int
	offsetAcked int64
	created     map[string]bool // topics with acknowledged creation
	unknown     map[string]bool // topics whose creation or deletion got no response
	deleted     map[string]bool
}

func newWorkload(c *cluster) *workload {
	w := &workload{cluster: c, history: newHistory(c), calm: make(chan struct{})}
	w.created, w.unknown, w.deleted = map[string]bool{}, map[string]bool{}, map[string]bool{}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	w.abandoned, w.abandon = context.WithCancel(context.Background())
	w.lost, w.lose = context.WithCancel(w.abandoned)
	return w
}

// start starts all clients.
func (w *workload) start() {
	for id := 1; id <= w.plan.producers; id++ {
		w.spawn(id, w.produce)
	}
	for id := 1; id <= 2; id++ {
		w.spawn(id, w.consume)
	}
	w.spawn(1, w.administer)
	w.spawn(1, w.commitOffsets)
	w.spawn(1, w.setKeys)
	w.spawn(2, w.scanSlowly)
	w.spawn(1, w.askEnds)
	w.spawn(1, w.addPartitions)
	w.spawn(3, w.moveReplicas)
}

func (w *workload) spawn(id int, run func(id int, rng *rand.Rand)) {
	n := len(w.plan.faults) + id // arbitrary, but different for each client
	w.running.Go(func() { run(id, rand.New(rand.NewPCG(w.plan.seed, uint64(n)+5000))) })
}

// stop stops the clients. Clients that wait for a response have until the limit.
func (w *workload) stop(limit time.Duration) {
	w.cancel()
	stuck := time.AfterFunc(limit, func() {
		w.fail("clients still run %v after the last fault", limit)
		w.abandon() // or the run would never end, and report nothing
	})
	w.running.Wait()
	stuck.Stop()
}

// produce sends records with acks=all, one or a few at a time, and records the results. Producers
// are idempotent: each record is stored at most once, in order.
func (w *workload) produce(id int, rng *rand.Rand) {
	kind := w.draw(id, newProducer, oldProducer)
	client := w.producerClient(kind.versions())
	defer client.Close()
	var limiter pace.Limiter
	for number := 0; w.ctx.Err() == nil; {
		p := partition{topic, rng.Int32N(int32(w.plan.partitions))}
		var batch []*kgo.Record
		var all []*sent
		for range 1 + rng.IntN(4) {
			number++
			s := &sent{value: value(id, number, rng), producer: id, number: number}
			if w.light {
				s.value = s.value[:min(len(s.value), 1000)]
			}
			all = append(all, s)
			batch = append(batch, &kgo.Record{Topic: p.topic, Partition: p.number, Value: []byte(s.value)})
			w.history.sending(p, s)
			limiter.Spend(float64(len(s.value)))
		}
		for i, r := range client.ProduceSync(context.Background(), batch...) {
			if r.Err != nil {
				w.trace.note("producer %d: record %d: %v", id, all[i].number, r.Err)
				continue
			}
			// Results arrive in order of completion.
			w.history.acked(p, all[slices.Index(batch, r.Record)], r.Record.Offset)
			w.acked.Add(1)
			w.occurred(kind)
		}
		w.sleep(max(between(rng, time.Millisecond, 60*time.Millisecond), limiter.Delay(time.Now(), w.producerRate)))
	}
}

// value returns a record's content: its identity and random padding.
func value(producer, number int, rng *rand.Rand) string {
	size := rng.IntN(300)
	if rng.IntN(100) == 0 {
		size = rng.IntN(400 << 10)
	}
	return fmt.Sprintf("p%d-%d|", producer, number) + strings.Repeat(string(rune('a'+number%26)), size)
}

func (w *workload) sleep(d time.Duration) {
	if w.light {
		d *= 5
	}
	clock.Sleep(w.ctx, clock.System{}, d)
}

// consume reads all partitions from the start, repeatedly.
func (w *workload) consume(id int, rng *rand.Rand) {
	for w.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(w.ctx, between(rng, 5*time.Second, 30*time.Second))
		kind := w.draw(id, newConsumer, oldConsumer)
		r := w.reader(fmt.Sprintf("consumer %d", id), rng.IntN(2) == 0, rng, kind.versions())
		r.seen = func(partition, *kgo.Record) { w.occurred(kind) }
		r.run(ctx)
		cancel()
	}
}

// reader reads all partitions of a topic. It checks that offsets have no gaps and do not go back
// (invariant 17), and that no record is above the high watermark (invariant 3).
type reader struct {
	*workload
	name   string
	client *kgo.Client
	next   map[partition]int64
	// compacted means that offsets may be missing, as in a compacted topic.
	compacted bool
	seen      func(p partition, r *kgo.Record) // may be nil
}

func (w *workload) reader(name string, byRack bool, rng *rand.Rand, more ...kgo.Opt) *reader {
	r := &reader{workload: w, name: name, next: map[partition]int64{}}
	opts := []kgo.Opt{
		fromStart(topic, w.plan.partitions), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxWait(500 * time.Millisecond), kgo.KeepRetryableFetchErrors(),
	}
	if byRack { // reads from the follower in its rack
		opts = append(opts, kgo.Rack(fmt.Sprintf("rack%d", 1+rng.IntN(w.plan.nodes))))
		r.name += " by rack"
	}
	r.client = w.client(append(opts, more...)...)
	return r
}

func (r *reader) run(ctx context.Context) {
	defer r.client.Close()
	for ctx.Err() == nil {
		r.poll(ctx)
	}
}

func (r *reader) poll(ctx context.Context) {
	if fetches := r.client.PollFetches(ctx); ctx.Err() == nil {
		r.take(fetches)
	}
	if r.light {
		time.Sleep(50 * time.Millisecond) // the client would repeat a failed fetch at once
	}
}

// has reports whether everything below the end offsets was read.
func (r *reader) has(ends []int64) bool {
	for p := range r.next {
		if ends == nil || r.next[p] < ends[p.number] {
			return false
		}
	}
	return ends != nil
}

// take checks fetched records. The client's own errors only mean that a node is unreachable.
func (r *reader) take(fetches kgo.Fetches) {
	fetches.EachError(func(topic string, p int32, err error) {
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return
		}
		// franz-go does not track the leader epochs of markers and aborted records, so its report
		// of data loss is wrong unless a record that it returned was lost.
		var lost *kgo.ErrDataLoss
		if errors.As(err, &lost) && (r.site == 1 || lost.ResetTo >= r.next[partition{topic, p}]) {
			return
		}
		if errors.Is(err, kerr.OffsetOutOfRange) || errors.As(err, &lost) {
			r.fail("invariant 17: %s failed at offset %d of %s-%d: %v", r.name, r.next[partition{topic, p}], topic, p, err)
		}
	})
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		p := partition{f.Topic, f.Partition}
		if n := len(f.Records); f.Err == nil && n > 0 && (f.HighWatermark <= f.Records[n-1].Offset || f.LastStableOffset > f.HighWatermark) {
			r.fail("invariant 3: %s received offset %d of %s with high watermark %d and last stable offset %d",
				r.name, f.Records[n-1].Offset, p, f.HighWatermark, f.LastStableOffset)
		}
		for _, record := range f.Records {
			if record.Offset != r.next[p] && !(r.compacted && record.Offset > r.next[p]) {
				r.fail("invariant 17: %s received offset %d of %s, want %d", r.name, record.Offset, p, r.next[p])
			}
			what := seen{string(record.Value), record.LeaderEpoch, r.name}
			if r.compacted {
				what.value = contents(record)
			}
			r.history.at(p, record.Offset, what)
			r.history.ends.note(p, record.Offset+1, r.name)
			if r.seen != nil {
				r.seen(p, record)
			}
			r.next[p] = record.Offset + 1
		}
	})
}
