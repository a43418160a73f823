package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

const (
	outboxTopic      = "outbox"
	outboxPartitions = 2
	idHeader         = "id"
)

// duplicates is a run of TestDuplicates. Relays publish the rows of outboxes, and keep starting
// over some rows back, as after a crash. A row's value is its ID.
type duplicates struct {
	*protection
	topic    *ledger
	switches bool // the setting is turned off and on, so duplicates may be stored

	mu      sync.Mutex
	rows    map[string]*outboxRow // all that were sent
	shared  int                   // the next row of the outbox that several relays publish
	repeats int                   // the rows that were sent again
}

type outboxRow struct {
	partition int32
	acked     bool
	hasID     bool
	offset    int64 // as acknowledged to the only producer that has sent the row by then; otherwise -1
}

// RunDuplicates runs a seed in which a topic drops duplicates during faults, aborts and changes of
// the setting, and is then restored or promoted. Each acknowledged row must be in the committed log
// once, and no idempotent producer may get an error that it does not retry. It must be called in a
// bubble of testing/synctest.
func RunDuplicates(seed uint64) Report {
	return runProtection(seed, func(p *protection) {
		(&duplicates{protection: p, rows: map[string]*outboxRow{}, switches: seed%4 == 0}).run()
	})
}

func (d *duplicates) run() {
	if !d.begin() {
		return
	}
	d.follow()
	d.topic = newLedger(outboxTopic, map[string]string{policyKey: "delete", retentionKey: unlimited})
	keys := map[string]*string{config.DedupHeaderKey: new(idHeader), "segment.ms": new("3000")}
	if d.plan.seed%3 == 0 {
		keys[metadata.RemoteStorageKey], keys["local.retention.ms"] = new("true"), new("1000")
	}
	if _, ok := d.cluster.createTopic(outboxTopic, outboxPartitions, keys); !ok {
		return
	}
	w := newWorkload(d.cluster)
	for i, l := range libraries {
		w.spawn(i, func(id int, rng *rand.Rand) { d.relay(w, id, l, rng) })
	}
	for id := 10; id < 13; id++ {
		w.spawn(id, func(id int, rng *rand.Rand) { d.shareOutbox(w, id, rng) })
	}
	d.disturb()
	if d.plan.seed%2 == 0 {
		w.stop(time.Minute)
		d.check(d.cluster, "the primary")
	}
	d.replace(w)
}

func (d *duplicates) disturb() {
	kinds := []faultKind{faultKill, faultKill, faultPower, faultTerminate, faultKillAll, faultPause, faultIsolate,
		faultReset, faultClients}
	for i := 0; i < 8 && d.passing(); i++ {
		time.Sleep(between(d.rng, time.Second, 3*time.Second))
		if d.switches {
			d.alter(d.topic, map[string]string{config.DedupHeaderKey: []string{"", idHeader}[i%2]})
		}
		leader := d.newest().Topic(outboxTopic).Partitions.At(d.rng.Int32N(outboxPartitions)).Leader
		f := fault{kind: kinds[d.rng.IntN(len(kinds))], node: max(1, int(leader))}
		f.other, f.lasts = f.node%len(d.nodes)+1, between(d.rng, 0, 4*time.Second)
		d.trace.note("nemesis: %s n%d for %v", f.kind, f.node, f.lasts)
		(&nemesis{cluster: d.cluster}).inject(f, d.rng)
		d.healAll()
		d.converge("after the fault")
	}
}

// replace loses the primary with its last records. The relays then send all rows to its successor,
// which must store exactly those that it lacks.
func (d *duplicates) replace(w *workload) {
	d.trace.note("the primary is lost")
	d.killNodes()
	w.cancel()
	w.abandon()
	w.running.Wait()
	next, key := d.standby, metadata.PromoteKey
	if d.passing() && d.rng.IntN(2) == 0 {
		next, key = d.startRescue(d.bucket.Clone()), metadata.BucketDirectoryKey
		defer next.end()
		defer next.killNodes()
	}
	if !d.passing() || !d.setBrokerKey(next, metadata.AcceptLossKey, "*") || !d.setBrokerKey(next, key, d.directory) {
		return
	}
	if d.awaitTakeover(next) == nil {
		return
	}
	client := next.clientOn(d.desk, "relay", kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	var all []*kgo.Record
	for _, id := range slices.Sorted(maps.Keys(d.rows)) {
		row := d.rows[id]
		if row.acked, row.offset = row.hasID, -1; row.hasID {
			all = append(all, outboxRecord(id, row.partition))
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := client.ProduceSync(ctx, all...).FirstErr(); err != nil {
		d.fail("invariant 23: the successor does not take the rows: %v", err)
	}
	d.check(next, "the successor")
	for _, failure := range next.failures() {
		d.fail("%s", failure)
	}
}

func outboxRecord(id string, partition int32) *kgo.Record {
	return &kgo.Record{Topic: outboxTopic, Partition: partition, Key: []byte("key"), Value: []byte(id),
		Headers: []kgo.RecordHeader{{Key: idHeader, Value: []byte(id)}}}
}

// send notes a row that is about to be sent, and reports whether it is new.
func (d *duplicates) send(id string, partition int32, hasID bool) (fresh bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if fresh = d.rows[id] == nil; fresh {
		d.rows[id] = &outboxRow{partition: partition, hasID: hasID, offset: -1}
	} else {
		d.repeats++
	}
	return fresh
}

func (d *duplicates) acknowledge(id string, offset int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.acked.Add(1)
	d.rows[id].acked, d.rows[id].offset = true, max(offset, d.rows[id].offset)
}

// outboxBatch is a batch of a relay, which it may have to send many times.
type outboxBatch struct {
	ids   []string
	fresh []bool // no producer has sent the row before, nor has this one earlier in the batch
	bytes []byte
}

// relay publishes an outbox of its own with one idempotent producer after the other. They react to
// responses as a library does.
func (d *duplicates) relay(w *workload, id int, l library, rng *rand.Rand) {
	process, name := w.clientMachine()
	data, control := newCaller(w.cluster, process, name), newCaller(w.cluster, process, name)
	defer data.close()
	defer control.close()
	to, next := partition{outboxTopic, int32(id % outboxPartitions)}, 0
	for ; w.ctx.Err() == nil; w.sleep(50 * time.Millisecond) {
		identity, ok := control.initProducer(1 + rng.IntN(len(w.nodes)))
		if !ok {
			continue
		}
		next = max(0, next-rng.IntN(10))
		var batches []outboxBatch
		var sequence int32
		p := &pipeliner{workload: w, library: l, identity: identity, partition: to}
		p.build = func(n int32) []byte {
			if int(n) == len(batches) {
				batches = append(batches, d.nextBatch(p, fmt.Sprint("relay-", id), &next, sequence, rng))
				sequence += int32(len(batches[n].ids))
			}
			return slices.Clone(batches[n].bytes)
		}
		p.stored = func(n int32, base int64) {
			for i, row := range batches[n].ids {
				if batches[n].fresh[i] && base >= 0 {
					d.acknowledge(row, base+int64(i))
				}
			}
		}
		for most := 1 + rng.Int32N(30); p.delivered < most && w.ctx.Err() == nil; {
			if !p.settle(data, p.send(data, control, rng)) {
				return
			}
			w.sleep(between(rng, 0, 100*time.Millisecond))
		}
		for _, b := range batches[:p.delivered] {
			for _, row := range b.ids {
				d.acknowledge(row, -1)
			}
		}
	}
}

// nextBatch takes the next rows of an outbox. It also repeats older ones, so that duplicates come
// at any place of a batch, and whole batches of them at any time.
func (d *duplicates) nextBatch(p *pipeliner, outbox string, next *int, sequence int32, rng *rand.Rand) (out outboxBatch) {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch = kafka.ProducerID(p.identity.id), kafka.ProducerEpoch(p.identity.epoch)
	b.BaseSequence, b.Codec = sequence, record.Codec(rng.IntN(4))
	for i := range 1 + rng.IntN(4) {
		id, hasID := fmt.Sprint(outbox, "-", *next), true
		switch choice := rng.IntN(10); {
		case choice == 0:
			id, hasID = fmt.Sprint("plain-", p.identity.id, "-", sequence, "-", i), false
		case choice < 5 && *next > 0:
			id = fmt.Sprint(outbox, "-", max(0, *next-1-rng.IntN(8)))
		default:
			*next++
		}
		var headers []record.Header
		if hasID {
			headers = append(headers, record.Header{Key: idHeader, Value: []byte(id)})
		}
		b.Add(time.Now().UnixMilli(), []byte("key"), []byte(id), headers...)
		out.ids, out.fresh = append(out.ids, id), append(out.fresh, d.send(id, p.partition.number, hasID))
	}
	out.bytes, _ = b.AppendTo(nil, new(record.Codecs)) // these codecs exist
	return out
}

// shareOutbox publishes the newest rows of an outbox that other relays publish too. Two of them use
// transactions, and often abort or abandon them. Errors are no failure here.
func (d *duplicates) shareOutbox(w *workload, id int, rng *rand.Rand) {
	process, name := w.clientMachine()
	options := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.RecordDeliveryTimeout(10 * time.Second)}
	if id == 10 {
		options = append(options, kgo.DisableIdempotentWrite())
	} else {
		options = append(options, kgo.TransactionTimeout(3*time.Second))
		options = []behaviour{newEpochs, oneEpoch}[id%2].producer(name, options...)
	}
	for w.ctx.Err() == nil {
		client := w.clientOn(process, name, options...)
		stop := context.AfterFunc(w.lost, client.Close)
		for w.ctx.Err() == nil && d.publishShared(client, id != 10, rng) {
			w.sleep(between(rng, 0, 400*time.Millisecond))
		}
		stop()
		client.CloseAllowingRebalance()
		w.sleep(between(rng, 10*time.Millisecond, time.Second))
	}
}

func (d *duplicates) publishShared(client *kgo.Client, transacts bool, rng *rand.Rand) (usable bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	if transacts && client.BeginTransaction() != nil {
		return false
	}
	var ids []string
	for range 1 + rng.IntN(3) {
		var records []*kgo.Record
		for range 1 + rng.IntN(3) {
			d.mu.Lock()
			d.shared += rng.IntN(2)
			row := max(0, d.shared-rng.IntN(5))
			d.mu.Unlock()
			ids = append(ids, fmt.Sprint("shared-", row))
			records = append(records, outboxRecord(ids[len(ids)-1], int32(row%outboxPartitions)))
			d.send(ids[len(ids)-1], int32(row%outboxPartitions), true)
		}
		if client.ProduceSync(ctx, records...).FirstErr() != nil {
			return false
		}
		time.Sleep(between(rng, 0, 100*time.Millisecond))
	}
	switch choice := rng.IntN(10); {
	case !transacts:
	case choice == 0:
		return false
	case choice < 4:
		return client.EndTransaction(ctx, kgo.TryAbort) == nil
	case client.EndTransaction(ctx, kgo.TryCommit) != nil:
		return false
	}
	for _, id := range ids {
		d.acknowledge(id, -1)
	}
	return true
}

// check compares a cluster's committed records with the rows.
func (d *duplicates) check(c *cluster, who string) {
	if !d.passing() {
		return
	}
	time.Sleep(10 * time.Second) // abandoned transactions time out
	logs := c.readRecords(outboxTopic, outboxPartitions, kgo.ReadCommitted())
	at := map[string][]int64{}
	for _, r := range slices.Concat(logs...) {
		at[string(r.Value)] = append(at[string(r.Value)], r.Offset)
	}
	// A leader that says so may store duplicates.
	excused := d.switches || bytes.Contains(d.trace.bytes(), []byte("a deduplication window is too short"))
	d.trace.note("%s has %d of %d rows, which were repeated %d times; duplicates excused: %v",
		who, len(at), len(d.rows), d.repeats, excused)
	for _, id := range slices.Sorted(maps.Keys(d.rows)) {
		switch row, offsets := d.rows[id], at[id]; {
		case logs == nil || !d.passing():
		case row.acked && len(offsets) == 0:
			d.fail("invariant 56: %s lacks the acknowledged row %s", who, id)
		case len(offsets) > 1 && (!excused || strings.HasPrefix(id, "plain")):
			d.fail("invariant 56: %s has the row %s at the offsets %v", who, id, offsets)
		case row.offset >= 0 && !slices.Contains(offsets, row.offset):
			d.fail("invariant 56: row %s was acknowledged with offset %d, but %s has it at %v",
				id, row.offset, who, offsets)
		}
	}
}
