package decide

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// replicated adds a model of the logs to an outage. A record is represented by its leader epoch.
type replicated struct {
	*outage
	logs      [4][]kafka.LeaderEpoch
	committed []kafka.LeaderEpoch
	// confirmed counts the committed records that each replica had in the ISR, and still has.
	confirmed [4]int
}

func newReplicated(t *testing.T, minInsync int) *replicated {
	settings := map[string]string{"sync": "background", metadata.MinInsyncReplicasKey: fmt.Sprint(minInsync)}
	return &replicated{outage: newOutageWith(t, compat.LogReports.Level, settings)}
}

func sharedRecords(a, b []kafka.LeaderEpoch) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

func (r *replicated) write() {
	p := r.partition()
	r.logs[p.Leader] = append(r.logs[p.Leader], p.LeaderEpoch)
}

// follow truncates a follower's log where it diverges, and copies up to n records. A follower that
// has caught up joins the ISR.
func (r *replicated) follow(id kafka.BrokerID, n int) {
	r.do(BrokerState{ID: id, Epoch: AnyEpoch, Fenced: Clear})
	p := r.partition()
	source := r.logs[p.Leader]
	end := min(sharedRecords(r.logs[id], source)+n, len(source))
	r.logs[id] = slices.Clone(source[:end])
	if end < len(source) || slices.Contains(p.ISR, id) {
		return
	}
	c := metadata.UpdateISR{Partition: r.id, LeaderEpoch: p.LeaderEpoch, Base: p.PartitionEpoch}
	for _, member := range append(slices.Clone(p.ISR), id) {
		c.ISR = append(c.ISR, metadata.ISRMember{Broker: member, Epoch: r.s.Image.Broker(member).Epoch})
	}
	r.do(c)
}

func (r *replicated) commit() {
	p := r.partition()
	if r.s.Image.UnderMinInsync(r.s.Image.Topic("t"), p) {
		return
	}
	source := r.logs[p.Leader]
	end := slices.Min(lists.Map(p.ISR, func(id kafka.BrokerID) int { return sharedRecords(r.logs[id], source) }))
	r.committed = slices.Clone(source[:end])
	for _, id := range p.ISR {
		r.confirmed[id] = end
	}
}

// loseTail removes up to n records of a log.
func (r *replicated) loseTail(id kafka.BrokerID, n int) {
	r.logs[id] = r.logs[id][:max(0, len(r.logs[id])-n)]
	r.confirmed[id] = min(r.confirmed[id], len(r.logs[id]))
}

func (r *replicated) report(id kafka.BrokerID) {
	c := r.reportOf(id, kafka.NoLeaderEpoch, kafka.Offset(len(r.logs[id])))
	report := &c.Logs[0].Report
	for offset, epoch := range r.logs[id] {
		if epoch != report.End.Epoch {
			report.Epochs = append(report.Epochs, kafka.EpochOffset{Epoch: epoch, Offset: kafka.Offset(offset)})
			report.End.Epoch = epoch
		}
	}
	r.do(c)
}

// crashAll fences the replicas in the given order, restarts them, and checks the elected log.
func (r *replicated) crashAll(order ...kafka.BrokerID) {
	r.Helper()
	r.fence(order...)
	r.restart(order...)
	for _, id := range order {
		r.wantLeader(kafka.NoLeader)
		r.report(id)
	}
	p := r.partition()
	if p.Leader == kafka.NoLeader {
		r.Fatalf("no leader: %+v", p)
	}
	kept := sharedRecords(r.logs[p.Leader], r.committed)
	if kept < slices.Max(r.confirmed[:]) {
		r.Fatalf("broker %d leads; logs %v, committed %v, confirmed %v", p.Leader, r.logs[1:], r.committed, r.confirmed[1:])
	}
	r.committed = r.committed[:kept]
}

func (r *replicated) lead(id kafka.BrokerID) {
	if p := r.partition(); p.Leader != id && slices.Contains(p.ISR, id) {
		r.do(metadata.SetPartitionLeader{Partition: r.id, Leader: id, Base: p.PartitionEpoch})
	}
}

// diverge gives broker 2 the longest log and the highest epoch. Broker 1 leads, and has another
// record, which is not committed yet.
func (r *replicated) diverge() {
	r.write()
	r.lead(2)
	r.write()
	r.write()
	r.fence(2)
	r.wantLeader(1)
}

func TestUncommittedRecordsDoNotWin(t *testing.T) {
	for name, lose := range map[string]func(*replicated){
		"nothing":  func(*replicated) {},
		"its tail": func(r *replicated) { r.loseTail(1, 1) },
		"its disk": func(r *replicated) {
			r.loseTail(1, 1)
			r.disks[1]++
		},
	} {
		// With min.insync.replicas=1, the leader is not even in LastKnownELR: it is fenced first.
		for _, minInsync := range []int{1, 2} {
			t.Run(fmt.Sprintf("the leader loses %s/min.insync.replicas=%d", name, minInsync), func(t *testing.T) {
				r := newReplicated(t, minInsync)
				r.diverge()
				r.follow(3, 1)
				r.commit()
				lose(r)
				r.crashAll(1, 2, 3)
			})
		}
	}
	t.Run("only a replica outside LastKnownELR has the record", func(t *testing.T) {
		r := newReplicated(t, 1)
		r.diverge()
		r.follow(3, 1)
		r.commit()
		r.loseTail(3, 1)
		r.crashAll(1, 2, 3)
		r.wantLeader(1)
	})
	t.Run("a replica was still catching up", func(t *testing.T) {
		r := newReplicated(t, 1)
		r.fence(3)
		r.diverge()
		r.write()
		r.write()
		r.commit()
		r.follow(3, 2)
		r.loseTail(1, 3)
		r.crashAll(1, 2, 3)
		r.wantLeader(3)
	})
}

func (r *replicated) step(rng *rand.Rand) {
	if n := rng.IntN(20); n >= 2 {
		r.work(rng, n)
		return
	}
	order := lists.Map(rng.Perm(3), func(i int) kafka.BrokerID { return kafka.BrokerID(i + 1) })
	for _, id := range order {
		r.loseTail(id, rng.IntN(2)*rng.IntN(5))
	}
	r.crashAll(order...)
}

// work takes one of the steps without a crash; n is from 2 to 19.
func (r *replicated) work(rng *rand.Rand, n int) {
	id := kafka.BrokerID(1 + rng.IntN(3))
	switch {
	case r.partition().Leader == kafka.NoLeader:
		r.do(BrokerState{ID: id, Epoch: AnyEpoch, Fenced: Clear})
	case n < 3:
		r.fence(id)
	case n < 4:
		r.write()
	case n < 7: // logs diverge only if leaders change right after a write
		r.write()
		r.lead(id)
	case n < 10:
		r.write()
		r.fence(r.partition().Leader)
	default:
		r.follow(id, rng.IntN(6))
		r.commit()
	}
}

// A committed record survives if any replica keeps it that had it as a member of the ISR.
func TestCrashHistoriesKeepCommittedRecords(t *testing.T) {
	for seed := range 200 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 966))
			r := newReplicated(t, 1+seed%2)
			if seed%4 < 2 { // random steps rarely get here
				r.diverge()
			}
			for range 60 {
				r.step(rng)
			}
		})
	}
}
