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

// Each coordinator names its own part of a cut, and they cannot do so at the same instant. Suppose
// that coordinator 1 answers, then commits transaction A, a consumer reads A and commits
// transaction B, and only then coordinator 2 answers. The cut would have B without A. So each
// coordinator notes its end (Hold), and keeps back the markers of later commits until all others
// have noted theirs (Decided). Nobody can read A before it has markers.

const (
	// holdMax is how long markers are kept back. After that time the cut fails, not the clients.
	holdMax = 500 * time.Millisecond
	// decidedMax is how long Decided waits for markers.
	decidedMax = 5 * time.Second
)

var holdKey = coordinator.TimerKey{Kind: "hold"}

// cut is this partition's part of a cut, from Hold to the answer of Decided.
type cut struct {
	round   string
	end     record.Decision
	open    map[string]bool // transactional IDs that were committed before end, and lack markers
	held    []Markers       // of later commits
	timer   coordinator.TimerKey
	promise *coordinator.Promise[record.Decision]
}

// Hold notes the end of the partition for a round, and keeps back the markers of later commits.
func (m *Machine) Hold(tx *coordinator.Tx, round string) {
	m.release(tx)
	m.holding = &cut{round: round, end: m.place(tx), open: map[string]bool{}}
	for id, t := range m.byID {
		if t.status == PrepareCommit {
			m.holding.open[id] = true
		}
	}
}

// holds reports whether markers have to wait, and keeps them if so.
func (m *Machine) holds(tx *coordinator.Tx, markers Markers) bool {
	if m.holding == nil || markers.Decision.IsZero() {
		return false
	}
	if m.holding.held = append(m.holding.held, markers); !tx.Scheduled(holdKey) {
		tx.After(holdKey, holdMax, m.release)
	}
	return true
}

// release ends the hold, if there is one.
func (m *Machine) release(tx *coordinator.Tx) {
	if m.holding == nil {
		return
	}
	for _, markers := range m.holding.held {
		tx.OnCommit(func() { m.send(markers) })
	}
	m.holding = nil
	tx.Cancel(holdKey)
}

// Decided ends the hold of a round. It answers with the end that Hold has noted, once all
// transactions that were committed before that place have their markers.
func (m *Machine) Decided(tx *coordinator.Tx, round string, p *coordinator.Promise[record.Decision]) {
	c := m.holding
	if c == nil || c.round != round {
		coordinator.Refuse(tx, p, kafka.ErrRequestTimedOut.With("a node took more than %v to begin the cut, or the coordinator has changed", holdMax))
		return
	}
	m.release(tx)
	switch {
	case c.end.IsZero():
		coordinator.Refuse(tx, p, kafka.ErrInvalidRequest.With("this node does not publish: set region.publish.interval.ms for all nodes"))
		return
	case len(c.open) == 0:
		coordinator.Answer(tx, p, c.end)
		return
	}
	m.count++
	c.promise, c.timer = p, coordinator.TimerKey{Kind: "decided", A: strconv.FormatUint(m.count, 36)}
	m.awaited = append(m.awaited, c)
	tx.After(c.timer, decidedMax, func(tx *coordinator.Tx) {
		m.awaited = slices.DeleteFunc(m.awaited, func(other *cut) bool { return other == c })
		t := m.byID[slices.Min(slices.Collect(maps.Keys(c.open)))]
		coordinator.Refuse(tx, p, kafka.ErrConcurrentTransactions.With("a committed transaction cannot write its marker to %s/%d",
			t.topics[0].Name, t.topics[0].Partitions[0]))
	})
}

// completed answers the calls of Decided that have waited for a transaction.
func (m *Machine) completed(tx *coordinator.Tx, t *transaction) {
	if m.holding != nil {
		delete(m.holding.open, t.id)
	}
	m.awaited = slices.DeleteFunc(m.awaited, func(c *cut) bool {
		if delete(c.open, t.id); len(c.open) > 0 {
			return false
		}
		tx.Cancel(c.timer)
		coordinator.Answer(tx, c.promise, c.end)
		return true
	})
}

// Hold calls Machine.Hold for each partition that this node leads according to its metadata.
func (s *Service) Hold(ctx context.Context, round string) error {
	_, err := coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[struct{}]) {
		m.Hold(tx, round)
		p.Resolve(struct{}{}) // without waiting for a commit, because all coordinators hold meanwhile
	})
	return err
}

// Decided returns the result of Machine.Decided for the same partitions.
func (s *Service) Decided(ctx context.Context, round string) ([]record.Decision, error) {
	return coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[record.Decision]) {
		m.Decided(tx, round, p)
	})
}

// cluster returns the Cluster of new decisions; 0 if they are not named.
func (s *Service) cluster() uint64 {
	if img := s.opts.Store.Image(); img.Cuts(s.opts.Config.Load().RegionPublishInterval) {
		return record.ClusterSum(img.ClusterID())
	}
	return 0
}
