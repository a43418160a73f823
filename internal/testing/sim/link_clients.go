package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
)

const linkedGroupName = "readers"

// linkedGroup is the history of the group that reads the main topic at the source.
type linkedGroup struct {
	// timely has, by partition, the last offset whose commit was acknowledged before the topic was
	// sealed. The cutover may miss later ones.
	timely map[int32]int64
}

// startSource creates the source's topics and starts its clients. They do not stop for the cutover.
func (m *migration) startSource() bool {
	w := m.source
	id, ok := w.cluster.createTopic(txnTopic, txnPartitions, nil)
	if _, created := w.cluster.createTopic(purgedTopic, 1, nil); !ok || !created || !w.createMainTopic() {
		return false
	}
	w.txns.topic = id
	m.writeOnce(m.register(w))
	for writer := 1; writer <= 2; writer++ {
		m.repeat(w)
		w.spawn(100+writer, w.transact)
	}
	w.spawn(200, m.purge)
	m.group.timely = map[int32]int64{}
	w.spawn(201, m.consumeInGroup)
	return true
}

// startReaders starts consumers of the copy.
func (m *migration) startReaders() {
	w := m.target
	w.txns.read = map[string]string{}
	w.spawn(105, w.readTransactions)
	w.spawn(106, func(_ int, rng *rand.Rand) { w.reader("reader of the copy", false, rng).run(w.ctx) })
}

func (m *migration) newRepeater(w *workload) *repeater {
	r := newRepeater(w, len(m.repeaters)+1)
	m.repeaters = append(m.repeaters, r)
	return r
}

func (m *migration) repeat(w *workload) {
	r := m.newRepeater(w)
	w.spawn(r.id, r.run)
}

// register returns a producer with an ID of each node.
func (m *migration) register(w *workload) (all []*repeater) {
	process, name := w.clientMachine()
	c := newCaller(w.cluster, process, name)
	defer c.close()
	for _, n := range w.nodes {
		r := m.newRepeater(w)
		if !within(time.Minute, 50*time.Millisecond, func() bool { return r.register(c, n.id) }) {
			w.fail("invariant 23: node %d gives no producer ID", n.id)
		}
		all = append(all, r)
	}
	return all
}

// writeOnce lets producers write their first batch to each partition. A log that mistakes one such
// producer for another acknowledges the batch as a duplicate.
func (m *migration) writeOnce(producers []*repeater) {
	process, name := producers[0].clientMachine()
	c := newCaller(producers[0].cluster, process, name)
	defer c.close()
	for _, r := range producers {
		for p := range r.sent {
			s := &sent{value: fmt.Sprintf("r%d-%d-0|", r.id, p), producer: r.id}
			offset, err := r.insist(c, m.rng, p, s)
			if err != nil {
				r.fail("invariant 34: the new producer %d cannot write partition %d: %v", r.pid, p, err)
			}
			s.acked, s.offset, r.sent[p] = err == nil, offset, append(r.sent[p], s)
		}
	}
}

// purge writes transactions, and deletes records up to the middle of a recent one.
func (m *migration) purge(_ int, rng *rand.Rand) {
	w := m.source
	process, name := w.clientMachine()
	kind := w.draw(1, newEpochs, oneEpoch)
	for number := 0; w.ctx.Err() == nil; w.sleep(500 * time.Millisecond) {
		client := w.clientOn(process, name, kind.producer("purger", kgo.TransactionTimeout(4*time.Second),
			kgo.ProducerLinger(0), kgo.RecordDeliveryTimeout(10*time.Second))...)
		stop := context.AfterFunc(w.lost, client.Close)
		for err := error(nil); err == nil && w.ctx.Err() == nil; {
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			err = client.BeginTransaction()
			for i := 0; i < 3 && err == nil; i++ {
				number++
				r := &kgo.Record{Topic: purgedTopic, Value: fmt.Append(nil, number)}
				if err = client.ProduceSync(ctx, r).FirstErr(); err == nil && rng.IntN(8) == 0 {
					offsets := kadm.Offsets{}
					m.purged = max(m.purged, r.Offset-rng.Int64N(6))
					offsets.AddOffset(purgedTopic, 0, m.purged, -1)
					_, _ = kadm.NewClient(client).DeleteRecords(ctx, offsets) // a later one makes up for a failure
				}
				w.sleep(between(rng, time.Millisecond, 150*time.Millisecond))
			}
			if commit := rng.IntN(3) > 0; err == nil {
				if err = client.EndTransaction(ctx, kgo.TransactionEndTry(commit)); err == nil && commit {
					w.occurred(kind)
				}
			}
			cancel()
		}
		stop()
		client.Close()
	}
}

// writePurged writes the first own record of the topic whose copy has skipped offsets.
func (m *migration) writePurged(ends map[partition]int64) {
	client, p := m.target.producerClient(), partition{purgedTopic, 0}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if offset, err := produceOne(ctx, client, p, "own"); err != nil || offset != ends[p] {
		m.target.fail("invariant 34: the first own record of %s has offset %d, and the cutover is at %d: %v", p, offset, ends[p], err)
	}
}

func (w *workload) groupMember() *kgo.Client {
	return w.client(kgo.ConsumerGroup(linkedGroupName), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.SessionTimeout(5*time.Second), kgo.RebalanceTimeout(5*time.Second), kgo.HeartbeatInterval(time.Second))
}

// consumeInGroup commits single records, so that it falls behind and its offsets still move when
// the topic is sealed.
func (m *migration) consumeInGroup(_ int, rng *rand.Rand) {
	w := m.source
	client := w.groupMember()
	defer client.Close()
	sealed := func() bool {
		t := m.linked()
		return t == nil || t.State == metadata.LinkSealed || t.State == metadata.LinkOpen
	}
	for ; w.ctx.Err() == nil; w.sleep(between(rng, 50*time.Millisecond, 200*time.Millisecond)) {
		if sealed() {
			continue
		}
		for _, r := range client.PollRecords(w.ctx, 1).Records() {
			if err := client.CommitRecords(w.ctx, r); err == nil && !sealed() {
				m.group.timely[r.Partition] = r.Offset + 1
			}
		}
	}
}
