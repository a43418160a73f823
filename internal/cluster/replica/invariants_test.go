package replica

import (
	"errors"
	"testing"
	"testing/synctest"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// leaderWithRecords leads with broker 2 in sync. Both have synced its four records.
func leaderWithRecords(t *testing.T) (*Partition, *testDisk) {
	p, d := newTestPartition(t, 1)
	apply(t, p, leading(0, 0, 1, 2))
	mustAppend(t, p, 4, AcksAll)
	p.mu.progress.durable(2, 4)
	d.sync(4)
	return p, d
}

func TestViolationsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, step := range map[string]func(*Partition, *testDisk){
			"the high watermark passes the end": func(p *Partition, _ *testDisk) { p.commitBelow(5) },
			"the start passes the high watermark": func(p *Partition, d *testDisk) {
				d.start, d.end = 5, 6
				p.startRaised(nil)
			},
			"a leader's high watermark falls": func(p *Partition, d *testDisk) {
				d.end, d.durable = 3, 3
				p.truncated()
			},
			"a commit without the leader's disk": func(p *Partition, _ *testDisk) {
				mustAppend(t, p, 1, AcksAll)
				p.mu.progress.durable(2, 5)
				p.onDurable(5)
			},
			"a session of another epoch": func(p *Partition, _ *testDisk) {
				s := &session{p: p, follower: 2, epoch: 7}
				p.mu.sessions = []*session{s}
				if err := s.Acked(4, 0); err != nil {
					t.Error(err)
				}
			},
			"a request waits in a new epoch": func(p *Partition, _ *testDisk) {
				p.mu.committed.add(9)
				p.assertBeginsLocked(p.mu.meta)
			},
			"a member that has not caught up": func(p *Partition, _ *testDisk) {
				p.assertProposesLocked([]kafka.BrokerID{1, 2, 3})
			},
			"a read passes its limit": func(p *Partition, _ *testDisk) { p.assertRead(0, 5, 4) },
		} {
			p, d := leaderWithRecords(t)
			if caught := invariant.Catch(func() { step(p, d) }); len(caught) != 1 {
				t.Errorf("%s: caught %v", name, caught)
			}
		}
	})
}

func TestLeaderIsNotTruncated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, d := leaderWithRecords(t)
		var err error
		caught := invariant.Catch(func() { _, err = p.applyRemoval(t.Context(), removal{reason: byTierEnd, to: 9}) })
		if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) || d.LogEnd() != 4 {
			t.Errorf("caught %v; the removal returns %v, and the log ends at %d", caught, err, d.LogEnd())
		}
	})
}

func TestVerdictsThatNoRuleMayGive(t *testing.T) {
	f := &facts{standing: metadata.InSync, start: 10, highWatermark: 30, end: 40}
	for _, given := range []struct {
		v      verdict
		broken bool
	}{
		{verdict{kind: raiseStart, to: 30}, false},
		{verdict{kind: raiseStart, to: 31}, true},
		{verdict{kind: raiseStart, to: 35, commits: true}, false},
		{verdict{kind: raiseStart, to: 36, commits: true}, true}, // more than was asked for
		{verdict{kind: truncate, to: 30}, false},
		{verdict{kind: truncate, to: 29}, true},
		{verdict{kind: truncate, to: 29, keeps: keepRemoved}, false},
		{verdict{kind: reset, to: 50}, true},
		{verdict{}, false},
	} {
		var err error
		invariant.Catch(func() { err = assertVerdict(removal{to: 35}, given.v, f) })
		if errors.Is(err, invariant.ErrBroken) != given.broken {
			t.Errorf("%+v: %v", given.v, err)
		}
	}
}
