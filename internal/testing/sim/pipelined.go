package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// pipelinedTopic gets the records of producers that react to responses as real clients do. It needs
// all replicas in sync, so most faults make its leaders refuse batches.
const (
	pipelinedTopic      = "pipelined"
	pipelinedPartitions = 3
)

// library describes the idempotent producer of a client library; see
// internal/node/kafka/kafkaapi/decision-sequence-gaps.md.
type library struct {
	name     string
	inFlight int
	// probes means that it sends one batch at a time after an error.
	probes bool
	// hurries means that it sends new batches to a new leader while the old one has not responded.
	hurries bool
	// trustsLater means that it acts on the response to a batch whose predecessor has failed: it
	// raises its epoch after a gap, and takes a success as that of the earlier batches, too.
	trustsLater bool
}

var libraries = []library{
	{name: "librdkafka", inFlight: 5, trustsLater: true},
	{name: "Java", inFlight: 5, probes: true, hurries: true},
	{name: "franz-go", inFlight: 5, probes: true},
	{name: "sarama", inFlight: 1},
}

// pipelined is the history of that topic.
type pipelined struct {
	mu        sync.Mutex
	producers []*pipeliner
}

// pipeliner is a short-lived producer for one partition, with one record in each batch.
type pipeliner struct {
	*workload
	library
	identity  producerIdentity
	partition partition
	next      int32   // the sequence number of the next new batch
	pending   []int32 // the unacknowledged batches, oldest first
	delivered int32   // the application was told that all batches below this one are stored

	build  func(number int32) []byte      // returns a batch, by its number from 0
	stored func(number int32, base int64) // is told each success; may be nil
}

func (p *pipeliner) String() string {
	return fmt.Sprintf("producer %d (%s) of %s", p.identity.id, p.name, p.partition)
}

func (w *workload) startPipelined() bool {
	_, ok := w.cluster.createTopic(pipelinedTopic, pipelinedPartitions, map[string]*string{"min.insync.replicas": new("3")})
	for i := 0; ok && i < 2*len(libraries); i++ {
		w.spawn(400+i, func(_ int, rng *rand.Rand) { w.pipeline(libraries[i%len(libraries)], rng) })
	}
	return ok
}

// pipeline runs one producer after the other, so that faults also meet first batches.
func (w *workload) pipeline(l library, rng *rand.Rand) {
	process, name := w.clientMachine()
	data, control := newCaller(w.cluster, process, name), newCaller(w.cluster, process, name)
	defer data.close()
	defer control.close()
	for ; w.ctx.Err() == nil; w.sleep(50 * time.Millisecond) {
		identity, ok := control.initProducer(1 + rng.IntN(len(w.nodes)))
		if !ok {
			continue
		}
		p := &pipeliner{workload: w, library: l, identity: identity, partition: partition{pipelinedTopic, rng.Int32N(pipelinedPartitions)}}
		p.build = func(sequence int32) []byte { return identity.batch(sequence, fmt.Sprint(identity.id, sequence)) }
		w.pipelined.mu.Lock()
		w.pipelined.producers = append(w.pipelined.producers, p)
		w.pipelined.mu.Unlock()
		for records := 1 + rng.Int32N(20); p.delivered < records && w.ctx.Err() == nil; w.sleep(between(rng, 0, 100*time.Millisecond)) {
			if !p.settle(data, p.send(data, control, rng)) {
				return
			}
		}
	}
}

// flight is a batch whose response has not been read.
type flight struct {
	sequence int32
	request  sentRequest
}

// send sends as many batches as the library allows, from the oldest. It pauses between them and
// reads no response, as if the responses were slow, so the leader's state can change in between.
func (p *pipeliner) send(data, control *caller, rng *rand.Rand) (flights []flight) {
	count := p.inFlight
	if p.probes && len(p.pending) > 0 {
		count = 1
	}
	leader := -1
	for i := range count {
		if i == 0 || p.hurries {
			if found, _, err := control.leaderIn(1+rng.IntN(len(p.nodes)), p.partition); err == nil {
				leader = found
			}
		}
		if leader < 0 {
			break
		}
		if i == len(p.pending) {
			p.pending = append(p.pending, p.next)
			p.next++
		}
		sequence := p.pending[i]
		req := produceRequest(p.partition, -1, p.build(sequence))
		req.TimeoutMillis = 2000
		request, err := data.send(leader, req, time.Now().Add(callLimit))
		if err != nil {
			break
		}
		flights = append(flights, flight{sequence, request})
		p.sleep(between(rng, 0, 300*time.Millisecond))
	}
	return flights
}

// settle reads the responses. No acknowledged record is lost in this scenario, and no batch is
// invalid, so it fails the run and returns false if the client would raise its epoch.
func (p *pipeliner) settle(data *caller, flights []flight) bool {
	for _, f := range flights {
		resp, err := data.receive(f.request, time.Now().Add(3*time.Second))
		if err != nil {
			continue
		}
		err = kerr.ErrorForCode(produceCode(resp.(*kmsg.ProduceResponse)))
		if err == nil && p.stored != nil {
			p.stored(f.sequence, resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset)
		}
		at := slices.Index(p.pending, f.sequence)
		heeded := at == 0 || p.trustsLater
		switch {
		case err == nil && heeded:
			p.pending = p.pending[at+1:]
			p.delivered = f.sequence + 1
		case err == nil, kerr.IsRetriable(err):
		case heeded || !errors.Is(err, kerr.OutOfOrderSequenceNumber):
			p.fail("invariant 9: %v raises its epoch: sequence number %d got %v while %d was the oldest", p, f.sequence, err, p.pending[0])
			return false
		}
	}
	return true
}

// checkPipelined demands each producer's records once, in order, and without a gap.
func (w *workload) checkPipelined() {
	logs := w.readRecords(pipelinedTopic, pipelinedPartitions, kgo.ReadUncommitted())
	if logs == nil {
		return
	}
	stored := map[int64]int32{} // by producer ID
	for _, r := range slices.Concat(logs...) {
		var id int64
		var sequence int32
		if _, err := fmt.Sscan(string(r.Value), &id, &sequence); err != nil || sequence != stored[id] {
			w.fail("invariant 9: offset %d of %s-%d has %q, want sequence number %d", r.Offset, r.Topic, r.Partition, r.Value, stored[id])
			return
		}
		stored[id]++
	}
	for _, p := range w.pipelined.producers {
		if n := stored[p.identity.id]; n < p.delivered {
			w.fail("invariant 1: %v has delivered %d records, but %d are stored", p, p.delivered, n)
		}
	}
}
