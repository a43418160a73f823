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

// While a cluster publishes its records to the bucket, each commit marker identifies its
// transaction with a record.Decision: the position of the commit in __transaction_state. Package
// publish asks the coordinators up to which position all commits have their markers, and stores
// these positions in the bucket once the partitions are published. That is a cut.

// decisionTag is the tagged field with the record.Decision, in the records of a committed
// transaction and in its WriteTxnMarkers. Kafka ignores it.
const decisionTag = 1001

func setDecision(tags *kmsg.Tags, d record.Decision) {
	if !d.IsZero() {
		tags.Set(decisionTag, d.AppendTo(nil))
	}
}

// DecisionIn returns the commit's position (record.Decision) among the tagged fields of a record or
// a marker, if there is one.
func DecisionIn(tags *kmsg.Tags) (d record.Decision) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == decisionTag {
			d = record.ReadDecision(value)
		}
	})
	return d
}

// place returns the position of the next record in __transaction_state; the zero value if this
// cluster writes no cuts (backup.Cut), so that markers carry no decision.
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

// Each coordinator contributes its own position to a cut, and they cannot all do so at the same
// instant. Suppose that coordinator 1 answers, then commits transaction A, a consumer reads A and
// commits transaction B, and only then coordinator 2 answers. The cut would contain B without A. So
// each coordinator records its log end (Hold), and holds back the markers of later commits until
// all coordinators have recorded theirs (Decided). Nobody can read A before it has markers.

const (
	// holdMax is how long commit markers are held back for a backup.Cut. After that the cut is
	// given up, so that clients do not wait.
	holdMax = 500 * time.Millisecond
	// decidedMax is how long Decided waits for markers.
	decidedMax = 5 * time.Second
)

var holdKey = coordinator.TimerKey{Kind: "hold"}

// cut is this partition's part of a backup.Cut, from Hold to the answer of Decided.
type cut struct {
	round   string
	end     record.Decision
	open    map[string]bool // transactional IDs that were committed before end, and lack markers
	held    []Markers       // the held-back markers of later commits
	timer   coordinator.TimerKey
	promise *coordinator.Promise[record.Decision]
}

// Hold records the partition's log end for one attempt (round) at a backup.Cut, and holds back the
// markers of later commits.
func (m *Machine) Hold(tx *coordinator.Tx, round string) {
	m.release(tx)
	m.holding = &cut{round: round, end: m.place(tx), open: map[string]bool{}}
	m.owners = map[string][]Owner{round: m.currentOwners()}
	for id, t := range m.byID {
		if t.status == PrepareCommit {
			m.holding.open[id] = true
		}
	}
}

// holds reports whether the markers must be held back for a backup.Cut, and if so stores them.
func (m *Machine) holds(tx *coordinator.Tx, markers Markers) bool {
	if m.holding == nil || markers.Decision.IsZero() {
		return false
	}
	if m.holding.held = append(m.holding.held, markers); !tx.Scheduled(holdKey) {
		tx.After(holdKey, holdMax, m.release)
	}
	return true
}

// release sends the commit markers that Hold has held back, if any, and stops holding.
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

// Decided sends the markers that Hold has held back for a round. It answers with the log end that
// Hold recorded, once the markers of all transactions committed before that position are written.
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
		p.Resolve(struct{}{}) // do not wait for a commit: all coordinators hold back markers meanwhile
	})
	return err
}

// Decided calls Machine.Decided for each partition that this node leads, and returns the results.
func (s *Service) Decided(ctx context.Context, round string) ([]record.Decision, error) {
	return coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[record.Decision]) {
		m.Decided(tx, round, p)
	})
}

// cluster returns the value for record.Decision.Cluster in new commits; 0 if this cluster writes no
// cuts (backup.Cut).
func (s *Service) cluster() uint64 {
	if img := s.opts.Store.Image(); img.Cuts(s.opts.Config.Load().RegionPublishInterval) {
		return record.ClusterSum(img.ClusterID())
	}
	return 0
}
