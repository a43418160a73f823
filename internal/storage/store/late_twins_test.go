package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestTwins runs two stores side by side. After each kill, one leaves the logs that it recovers
// closed, and the other replays them at once. Both get the same calls, some of which find a log
// that nobody has used since. Results and state must be equal.
func TestTwins(t *testing.T) {
	for seed := range testkit.Seeds(t, 100, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tw := &twins{t: t, rng: rand.New(rand.NewPCG(seed, 21)), disks: [2]*vfstest.Mem{vfstest.NewMem(0), vfstest.NewMem(0)}}
				defer func() {
					for _, s := range tw.stores {
						_ = s.Close()
					}
					if t.Failed() {
						for _, line := range tw.trace {
							t.Log(line)
						}
					}
				}()
				for range 4 {
					tw.open()
					for range 5 + tw.rng.IntN(60) {
						tw.step()
					}
					tw.end()
				}
				tw.open()
				tw.compareAll()
			})
		})
	}
}

// twinPartitions is the number of partitions of TestTwins.
const twinPartitions = 5

type twins struct {
	t      *testing.T
	rng    *rand.Rand
	disks  [2]*vfstest.Mem
	stores [2]*Store // the first one leaves logs closed
	serial int
	trace  []string

	producers [3]twinProducer
}

type twinProducer struct {
	epoch kafka.ProducerEpoch
	next  [twinPartitions]int32
}

func (tw *twins) note(format string, args ...any) {
	tw.trace = append(tw.trace, fmt.Sprintf(format, args...))
}

func (tw *twins) open() {
	bytes := 1 + tw.rng.Int64N(64<<10)
	for i, disk := range tw.disks {
		tw.stores[i] = openStore(tw.t, disk, func(o *testOptions) {
			o.NoBackground = true
			o.Config.Topic.SegmentBytes = 24 << 10
			o.Config.Topic.IndexIntervalBytes = 1000
			if o.RecoverySyncs = 1000; i == 0 {
				o.RecoverySyncs, o.ReplayBytes = -1, bytes
			}
		})
	}
	left := 0
	for _, p := range tw.stores[0].Partitions() {
		if p.late != nil {
			left++
		}
	}
	tw.note("opened, %d logs are left", left)
	for n := range twinPartitions {
		tw.glance(n)
	}
}

// end stops both processes when everything is durable.
func (tw *twins) end() {
	for _, s := range tw.stores {
		if err := s.wal.WaitDurable(background, s.wal.Next()-1); err != nil {
			tw.t.Fatal(err)
		}
	}
	how, seed := tw.rng.IntN(5), tw.rng.Uint64()
	tw.note("end %d", how)
	for i, s := range tw.stores {
		switch how {
		case 0:
			if err := s.Close(); err != nil {
				tw.t.Fatal(err)
			}
			tw.disks[i] = tw.disks[i].Kill()
			continue
		case 1:
			tw.disks[i] = tw.disks[i].PowerLoss(rand.New(rand.NewPCG(seed, 0)))
		case 2:
			tw.disks[i] = tw.disks[i].Kill().PowerLoss(rand.New(rand.NewPCG(seed, 0)))
		default:
			tw.disks[i] = tw.disks[i].Kill()
		}
		_ = s.Close()
	}
}

// both calls do on both stores, which must have the same result.
func (tw *twins) both(n int, what string, do func(s *Store, p *Partition) (any, error)) {
	tw.t.Helper()
	var got [2]string
	for i, s := range tw.stores {
		result, err := do(s, s.Partition(id(n)))
		if got[i] = fmt.Sprintf("%+v, %v", result, err); s.failed() != nil {
			tw.t.Fatalf("%d: %s: %v", n, what, s.failed())
		}
	}
	tw.note("%d: %s: %.300s", n, what, got[0])
	if got[0] != got[1] {
		tw.t.Fatalf("%d: %s of a log that was left: %s\notherwise: %s", n, what, got[0], got[1])
	}
}

// glance compares what is known without opening a log.
func (tw *twins) glance(n int) {
	tw.t.Helper()
	tw.both(n, "look", func(_ *Store, p *Partition) (any, error) {
		if p == nil {
			return "missing", nil
		}
		epoch := p.Epoch()
		if epoch.Epoch == kafka.NoLeaderEpoch {
			epoch.Offset = 0
		}
		return fmt.Sprint(p.LogStart(), p.LogEnd(), epoch, p.LastRecordEpoch(), p.Aside(), p.Damaged()), nil
	})
}

// compareAll compares everything that a log has.
func (tw *twins) compareAll() {
	tw.t.Helper()
	for n := range twinPartitions {
		tw.glance(n)
		tw.examine(n)
		tw.glance(n)
	}
}

func (tw *twins) examine(n int) {
	tw.t.Helper()
	tw.both(n, "content", func(_ *Store, p *Partition) (any, error) {
		if p == nil {
			return "missing", nil
		}
		l, err := p.opened()
		if err != nil {
			return nil, err
		}
		epochs := l.Epochs()
		for len(epochs) > 1 && epochs[1].Offset <= l.LogStart() { // a log forgets them when it is opened
			epochs = epochs[1:]
		}
		var producers []string
		for _, st := range l.ProducerStates() {
			producers = append(producers, fmt.Sprint(st.ID, "/", st.Epoch, " ", st.LastSequence, " ", st.LastTimestamp, " ", st.CoordinatorEpoch, " ", st.TransactionStart))
		}
		l.OnHighWatermark(l.LogEnd()) // whether a decided transaction is known to be replicated depends on the last snapshot
		aborted, err := l.AbortedTransactions(l.LogStart(), l.LogEnd())
		return fmt.Sprint(l.LogStart(), l.LogEnd(), epochs, producers, l.FirstUnstable(), aborted, content(tw.t, p)), err
	})
}

func (tw *twins) step() {
	n := tw.rng.IntN(twinPartitions)
	if tw.stores[0].Partition(id(n)) == nil {
		tw.both(n, "create", func(s *Store, _ *Partition) (any, error) {
			_, err := s.CreatePartition(id(n), s.o.Config.Topic)
			return nil, err
		})
		for i := range tw.producers {
			tw.producers[i].next[n] = 0
		}
		return
	}
	start, end := tw.stores[0].Partition(id(n)).LogStart(), tw.stores[0].Partition(id(n)).LogEnd()
	within := start + kafka.Offset(tw.rng.Int64N(int64(end-start)+1))
	switch r := tw.rng.IntN(100); {
	case r < 20:
		tw.startEpoch(n)
	case r < 50:
		tw.produce(n)
	case r < 58:
		tw.endTransaction(n)
	case r < 64:
		tw.replicate(n)
	case r < 68:
		tw.both(n, fmt.Sprint("truncate to ", within), func(_ *Store, p *Partition) (any, error) { return nil, p.Truncate(background, within) })
	case r < 72:
		tw.both(n, fmt.Sprint("log start ", within), func(_ *Store, p *Partition) (any, error) {
			p.SetHighWatermark(max(within, kafka.Offset(p.highWatermark.Load())))
			return nil, p.SetLogStart(background, within)
		})
	case r < 74:
		tw.reset(n, end+kafka.Offset(tw.rng.IntN(10)))
	case r < 76:
		tw.both(n, "delete", func(s *Store, _ *Partition) (any, error) { return nil, s.DeletePartition(background, id(n)) })
	case r < 80:
		tw.both(n, "seal", func(_ *Store, p *Partition) (any, error) { return p.Seal() })
	case r < 84:
		tw.both(n, "high watermark", func(_ *Store, p *Partition) (any, error) {
			p.SetHighWatermark(within)
			return nil, nil
		})
	case r < 90: // only one of them
		i := tw.rng.IntN(2)
		tw.note("checkpoint of %d", i)
		if err := tw.stores[i].Checkpoint(); err != nil {
			tw.t.Fatal(err)
		}
	case r < 93:
		tw.examine(n)
	}
	tw.glance(n)
}

func (tw *twins) startEpoch(n int) {
	epoch := tw.stores[0].Partition(id(n)).Epoch().Epoch + kafka.LeaderEpoch(tw.rng.IntN(3))
	tw.both(n, fmt.Sprint("epoch ", epoch), func(_ *Store, p *Partition) (any, error) { return nil, p.StartEpoch(background, epoch) })
}

// produce appends a batch, perhaps of a producer that repeats it, leaves a gap or has a
// transaction.
func (tw *twins) produce(n int) {
	tw.serial++
	b := record.NewBuilder()
	size := tw.rng.IntN(600)
	if tw.rng.IntN(8) == 0 {
		size = 9<<10 + tw.rng.IntN(9<<10) // by reference
	}
	for i := range 1 + tw.rng.IntN(3) {
		b.Add(int64(1000+tw.serial), []byte{byte(i)}, []byte(fmt.Sprint(tw.serial, ".", i, strings.Repeat("x", size/(i+1)))))
	}
	what := "append"
	if i := tw.rng.IntN(2 * len(tw.producers)); i < len(tw.producers) {
		pr := &tw.producers[i]
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = kafka.ProducerID(100+i), pr.epoch, pr.next[n]
		b.Transactional = i > 0
		if tw.rng.IntN(8) == 0 {
			b.BaseSequence += int32(tw.rng.IntN(5)) - 3
		}
		what = fmt.Sprintf("append of producer %d/%d, sequence %d", i, pr.epoch, b.BaseSequence)
		defer func() {
			if p := tw.stores[0].Partition(id(n)); p != nil {
				for _, st := range logOf(p).ProducerStates() {
					if st.ID == kafka.ProducerID(100+i) {
						pr.next[n] = st.LastSequence + 1
					}
				}
			}
		}()
	}
	built := b.Build()
	epoch := max(tw.stores[0].Partition(id(n)).Epoch().Epoch, 0)
	tw.both(n, what, func(_ *Store, p *Partition) (any, error) {
		if b.Transactional {
			c, err := p.BeginTransactionCheck(kafka.Producer{ID: b.ProducerID, Epoch: b.ProducerEpoch}, false)
			if err != nil {
				return nil, err
			}
			if c != nil {
				p.EndTransactionCheck(c, true)
			}
		}
		return p.Append(append([]byte(nil), built...), epoch, record.FromClient)
	})
}

// endTransaction appends a marker. A producer begins its next transaction in a new epoch at times.
func (tw *twins) endTransaction(n int) {
	i := 1 + tw.rng.IntN(len(tw.producers)-1)
	pr := &tw.producers[i]
	m := record.EndTransaction{Type: record.ControlCommit, CoordinatorEpoch: 1}
	if tw.rng.IntN(2) == 0 {
		m.Type = record.ControlAbort
	}
	if tw.rng.IntN(3) == 0 {
		pr.epoch++
		pr.next = [twinPartitions]int32{}
	}
	tw.serial++
	marker := record.AppendEndTransaction(nil, kafka.ProducerID(100+i), pr.epoch, m, int64(1000+tw.serial))
	epoch := max(tw.stores[0].Partition(id(n)).Epoch().Epoch, 0)
	tw.both(n, fmt.Sprintf("%v of producer %d/%d", m.Type, i, pr.epoch), func(_ *Store, p *Partition) (any, error) {
		return p.Append(append([]byte(nil), marker...), epoch, record.FromTransactionCoordinator)
	})
}

// replicate appends as a follower, perhaps in a new leader epoch.
func (tw *twins) replicate(n int) {
	tw.serial++
	p := tw.stores[0].Partition(id(n))
	b := record.Batch(batch(tw.rng.IntN(500), fmt.Sprint(tw.serial)))
	b.SetBaseOffset(p.LogEnd() + kafka.Offset(tw.rng.IntN(8)/7))
	b.SetLeaderEpoch(max(p.Epoch().Epoch, 0) + kafka.LeaderEpoch(tw.rng.IntN(2)))
	tw.both(n, fmt.Sprintf("replicate %d in epoch %d", b.BaseOffset(), b.LeaderEpoch()), func(_ *Store, p *Partition) (any, error) {
		return p.AppendReplicated(append([]byte(nil), b...), false)
	})
}

// reset continues with the state of another log, or without any.
func (tw *twins) reset(n int, to kafka.Offset) {
	state := log.ResetState{Offset: to}
	if tw.rng.IntN(2) == 0 && to > 2 {
		state.Epochs = []kafka.EpochOffset{{Epoch: 1, Offset: 1}, {Epoch: 3, Offset: to - kafka.Offset(tw.rng.IntN(2))}}
	}
	tw.both(n, fmt.Sprintf("reset to %+v", state), func(_ *Store, p *Partition) (any, error) {
		err := p.Reset(background, state)
		if errors.Is(err, kafka.ErrCorruptMessage) {
			tw.t.Fatal(err)
		}
		return nil, err
	})
}
