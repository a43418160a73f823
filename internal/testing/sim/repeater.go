package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// repeater is an idempotent producer with one batch in flight. It repeats the batch until it is
// acknowledged, also to a cluster that has replaced the first one.
type repeater struct {
	*workload
	id    int
	pid   int64
	epoch int16
	sent  [][]*sent // by partition; the numbers are the sequence numbers
}

func newRepeater(w *workload, id int) *repeater {
	return &repeater{workload: w, id: id, pid: -1, sent: make([][]*sent, w.plan.partitions)}
}

func (w *repeater) run(_ int, rng *rand.Rand) {
	process, name := w.clientMachine()
	c := newCaller(w.cluster, process, name)
	defer c.close()
	for w.pid < 0 && w.ctx.Err() == nil {
		w.register(c, 1+rng.IntN(len(w.nodes)))
		w.sleep(50 * time.Millisecond)
	}
	for w.ctx.Err() == nil {
		p := rng.IntN(len(w.sent))
		s := &sent{
			value:    fmt.Sprintf("r%d-%d-%d|", w.id, p, len(w.sent[p])) + strings.Repeat("x", rng.IntN(300)),
			producer: w.id, number: len(w.sent[p]), at: time.Now(),
		}
		w.sent[p] = append(w.sent[p], s)
		for !s.acked && w.ctx.Err() == nil {
			offset, err := w.send(c, rng, p, s)
			if err != nil {
				w.trace.note("repeater %d: record %d of partition %d: %v", w.id, s.number, p, err)
				w.sleep(between(rng, 10*time.Millisecond, 200*time.Millisecond))
				continue
			}
			s.acked, s.ackedAt, s.offset = true, time.Now(), offset
			w.acked.Add(1)
		}
		w.sleep(between(rng, time.Millisecond, 60*time.Millisecond))
	}
}

// register asks a node for a producer ID, and reports whether the producer has one.
func (w *repeater) register(c *caller, node int) bool {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = 4
	if resp, err := c.call(node, req, callLimit); err == nil {
		if r := resp.(*kmsg.InitProducerIDResponse); r.ErrorCode == 0 {
			w.pid, w.epoch = r.ProducerID, r.ProducerEpoch
		}
	}
	return w.pid >= 0
}

// send sends a record once to the partition's leader, according to a random node.
func (w *repeater) send(c *caller, rng *rand.Rand, p int, s *sent) (offset int64, err error) {
	leader, id, err := c.leaderOf(1+rng.IntN(len(c.nodes)), int32(p))
	if err != nil {
		return 0, err
	}
	if leader < 0 {
		return 0, errors.New("no leader")
	}
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = kafka.ProducerID(w.pid), kafka.ProducerEpoch(w.epoch), int32(s.number)
	b.Add(time.Now().UnixMilli(), nil, []byte(s.value))
	return c.produce(leader, id, int32(p), b.Build(), 2*time.Second)
}

// check compares the producer's records with the logs of the cluster that has replaced the first
// one. Then the producer repeats its last batch there, as after a lost response, and sends the next
// batch.
func (w *repeater) check(by *cluster, logs [][]string, shown time.Time) {
	process, name := by.clientMachine()
	c := newCaller(by, process, name)
	defer c.close()
	rng := rand.New(rand.NewPCG(w.plan.seed, uint64(w.id)))
	for p, all := range w.sent {
		last := -1
		for offset, value := range logs[p] {
			if !strings.HasPrefix(value, fmt.Sprintf("r%d-", w.id)) {
				continue
			}
			if last++; last >= len(all) || all[last].value != value {
				w.fail("invariant 9: offset %d of partition %d has %.20q after the promotion, want record %d of producer %d", offset, p, value, last, w.id)
				return
			}
			if s := all[last]; s.acked && s.offset != int64(offset) {
				w.fail("invariant 2: record %d of producer %d moved from offset %d of partition %d to %d", last, w.id, s.offset, p, offset)
			}
		}
		if i := slices.IndexFunc(all, func(s *sent) bool { return s.number > last && s.acked && s.ackedAt.Before(shown) }); i >= 0 {
			w.fail("invariant 1: record %d of producer %d was acknowledged at %v, "+
				"but partition %d has only %d after the promotion; the second cluster had everything up to %v",
				i, w.id, all[i].ackedAt.Format(time.StampMilli), p, last+1, shown.Format(time.StampMilli))
		}
		if last < 0 || last < len(all)-4 { // a client with five batches in flight repeats no earlier batch
			continue
		}
		for _, s := range []*sent{all[last], {value: fmt.Sprintf("r%d-%d-next", w.id, p), number: last + 1}} {
			offset, err := w.insist(c, rng, p, s)
			switch want := int64(slices.Index(logs[p], s.value)); {
			case err != nil:
				w.fail("invariant 9: producer %d cannot continue with record %d of partition %d after the promotion: %v", w.id, s.number, p, err)
			case want >= 0 && offset != want:
				w.fail("invariant 9: record %d of producer %d is at offset %d of partition %d, and was stored again at %d", s.number, w.id, want, p, offset)
			}
		}
	}
}

// insist resends a record until it is acknowledged or rejected as out of order, for up to 30
// seconds.
func (w *repeater) insist(c *caller, rng *rand.Rand, p int, s *sent) (offset int64, err error) {
	for began := time.Now(); time.Since(began) < 30*time.Second; time.Sleep(100 * time.Millisecond) {
		if offset, err = w.send(c, rng, p, s); err == nil || errors.Is(err, kerr.OutOfOrderSequenceNumber) {
			break
		}
	}
	return offset, err
}
