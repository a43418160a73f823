package txn

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// While a cluster publishes its records, each commit marker names its transaction by a
// record.Decision. Package publish asks for the transactions whose markers are all written, and
// notes them in the bucket once their partitions are published (a cut).

// decisionTag is the tagged field with the decision, in the records of a committed transaction and
// in its WriteTxnMarkers. Kafka ignores it.
const decisionTag = 1001

func setDecision(tags *kmsg.Tags, d record.Decision) {
	if !d.IsZero() {
		tags.Set(decisionTag, d.AppendTo(nil))
	}
}

// DecisionIn returns the decision among the tagged fields of a record or a marker, if there is one.
func DecisionIn(tags *kmsg.Tags) (d record.Decision) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == decisionTag {
			d = record.ReadDecision(value)
		}
	})
	return d
}

// place returns the place of the next record; the zero value if decisions are not named.
func (m *Machine) place(tx *coordinator.Tx) record.Decision {
	if m.cluster == nil {
		return record.Decision{}
	}
	cluster := m.cluster()
	if cluster == 0 {
		return record.Decision{}
	}
	return record.Decision{Cluster: cluster, Partition: tx.Partition, Epoch: tx.Epoch, Offset: tx.Offset()}
}

// decidedMax is how long Decided waits for markers.
const decidedMax = 5 * time.Second

// awaited is a call of Decided that waits for markers.
type awaited struct {
	end     record.Decision
	open    map[string]bool // transactional IDs
	timer   coordinator.TimerKey
	promise *coordinator.Promise[record.Decision]
}

// Decided answers with the current end of the partition, once all transactions that were committed
// before that place have their markers. Later transactions do not delay the answer.
func (m *Machine) Decided(tx *coordinator.Tx, p *coordinator.Promise[record.Decision]) {
	a := &awaited{end: m.place(tx), open: map[string]bool{}, promise: p}
	if a.end.IsZero() {
		coordinator.Refuse(tx, p, kafka.ErrInvalidRequest.With("this node does not publish: set region.publish.interval.ms for all nodes"))
		return
	}
	for id, t := range m.byID {
		if t.status == PrepareCommit {
			a.open[id] = true
		}
	}
	if len(a.open) == 0 {
		coordinator.Answer(tx, p, a.end)
		return
	}
	m.count++
	a.timer = coordinator.TimerKey{Kind: "decided", A: strconv.FormatUint(m.count, 36)}
	m.awaited = append(m.awaited, a)
	tx.After(a.timer, decidedMax, func(tx *coordinator.Tx) {
		m.awaited = slices.DeleteFunc(m.awaited, func(other *awaited) bool { return other == a })
		t := m.byID[slices.Min(slices.Collect(maps.Keys(a.open)))]
		coordinator.Refuse(tx, p, kafka.ErrConcurrentTransactions.With("a committed transaction cannot write its marker to %s/%d",
			t.topics[0].Name, t.topics[0].Partitions[0]))
	})
}

// completed answers the calls of Decided that have waited for a transaction.
func (m *Machine) completed(tx *coordinator.Tx, t *transaction) {
	m.awaited = slices.DeleteFunc(m.awaited, func(a *awaited) bool {
		if delete(a.open, t.id); len(a.open) > 0 {
			return false
		}
		tx.Cancel(a.timer)
		coordinator.Answer(tx, a.promise, a.end)
		return true
	})
}

// Decided returns the result of Machine.Decided for each partition that this node leads according
// to its metadata.
func (s *Service) Decided(ctx context.Context) ([]record.Decision, error) {
	return coordinator.DoLed(ctx, s.placement, (*Machine).Decided)
}

// cluster returns the Cluster of new decisions; 0 if they are not named.
func (s *Service) cluster() uint64 {
	if img := s.opts.Store.Image(); img.Cuts(s.opts.Config.Load().RegionPublishInterval) {
		return record.ClusterSum(img.ClusterID())
	}
	return 0
}
