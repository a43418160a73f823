package decide

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// wait runs a controller's Liveness for a while, and applies its elections. The brokers in starting
// send heartbeats, but stay fenced.
func (o *outage) wait(d time.Duration, starting ...kafka.BrokerID) {
	began := time.Unix(1e9, 0)
	v := NewLiveness(LivenessOptions{})
	v.Elected(began, cmp.Or(o.first, o.s.Image), kafka.NoLeader, time.Time{})
	for b := range o.s.Image.Brokers() {
		v.processOf(began, b).heard = !b.Fenced && !o.unheard
	}
	v.damages = o.s.Damaged
	for now := began; now.Sub(began) <= d; now = now.Add(offlineInterval) {
		for _, id := range starting {
			v.brokers[id].heardAt = now
		}
		for _, c := range v.electOffline(nil, now, o.s.Image) {
			o.do(c)
			v.Done(now, c, nil, o.s.Image.Offset(), nil)
		}
	}
}

func (o *outage) wantLoss(want bool) {
	o.Helper()
	if p := o.partition(); p.MayHaveLost(0) != want {
		o.Fatalf("want a possible loss: %v; %+v", want, p.History[len(p.History)-1].Reason)
	}
}

// afterFsyncedOutage begin like afterOutage, but the brokers have fsynced what they acknowledged.
var afterFsyncedOutage = map[string]func(*outage){
	"the last leader has lost its tail": func(o *outage) {
		o.back(1, 0, 40)
		o.back(2, 0, 100)
		o.back(3, 0, 90)
		o.wantLeader(2)
		o.wantLoss(false)
	},
	"a replica has not crashed": afterOutage["a replica has not crashed"],
	"two candidates vouch for each other": func(o *outage) {
		o.back(1, 0, 40)
		o.back(2, 0, 100)
		o.wait(silentWait - time.Second)
		o.wantLeader(kafka.NoLeader)
		o.wait(silentWait)
		o.wantLeader(2)
		o.wantLoss(false)
	},
	"the other candidate is down": func(o *outage) {
		o.back(1, 0, 40)
		o.back(3, 0, 90)
		o.wait(silentWait)
		o.wantLeader(3)
		o.wantLoss(true)
	},
	"the best log is gone again": func(o *outage) {
		o.back(2, 0, 100)
		o.fence(2)
		o.back(1, 0, 40)
		o.back(3, 0, 90)
		o.wantLeader(kafka.NoLeader)
		o.wait(silentWait)
		o.wantLeader(3)
		o.wantLoss(true)
	},
	"no candidate returns": func(o *outage) {
		o.back(3, 0, 90)
		o.wait(2 * startingWait)
		o.wantLeader(kafka.NoLeader)
	},
	"a starting broker is awaited longer": func(o *outage) {
		o.back(1, 0, 40)
		o.back(3, 0, 90)
		o.wait(startingWait-time.Second, 2)
		o.wantLeader(kafka.NoLeader)
		o.wait(startingWait, 2)
		o.wantLeader(3)
	},
	"the longest log is damaged": func(o *outage) {
		o.s.Damaged = Damages{1: {o.id: true}}
		o.back(1, 0, 101)
		o.back(2, 0, 100)
		o.back(3, 0, 90)
		o.wantLeader(2)
	},
	"all candidates are damaged until one is repaired": func(o *outage) {
		o.s.Damaged = Damages{1: {o.id: true}, 2: {o.id: true}}
		o.back(1, 0, 100)
		o.back(2, 0, 100)
		o.back(3, 0, 90)
		o.do(BrokerState{ID: 1, Epoch: AnyEpoch, Damaged: []kafka.TopicPartition{o.id}})
		o.do(BrokerState{ID: 2, Epoch: AnyEpoch, Damaged: []kafka.TopicPartition{o.id}})
		o.wait(silentWait)
		o.wantLeader(kafka.NoLeader)
		delete(o.s.Damaged, 2)
		o.wait(0)
		o.wantLeader(2)
	},
	"a new controller has not heard of the damage yet": func(o *outage) {
		o.s.Damaged = Damages{1: {o.id: true}}
		o.do(BrokerState{ID: 1, Epoch: AnyEpoch, Fenced: Clear})
		o.s.Damaged, o.unheard = nil, true
		o.wait(time.Second)
		o.wantLeader(kafka.NoLeader)
	},
	"the elected log turns out to be damaged": func(o *outage) {
		o.back(1, 0, 101)
		o.back(2, 0, 100)
		o.back(3, 0, 90)
		o.s.Damaged = Damages{1: {o.id: true}}
		o.do(BrokerState{ID: 1, Epoch: AnyEpoch, Damaged: []kafka.TopicPartition{o.id}})
		for id, end := range map[kafka.BrokerID]kafka.Offset{1: 101, 2: 100, 3: 90} {
			o.wantLeader(kafka.NoLeader)
			o.do(o.reportOf(id, 0, end))
		}
		o.wantLeader(2)
	},
	"the elected leader cannot replicate": func(o *outage) {
		o.back(1, 0, 101)
		o.back(2, 0, 100)
		o.back(3, 0, 90)
		o.do(BrokerState{ID: 1, Epoch: AnyEpoch, Demoted: Set, Stuck: true})
		o.wantLeader(2)
		o.wantLoss(true)
	},
	"a crashed candidate is not elected by name": func(o *outage) {
		o.back(2, 0, 100)
		if _, err := o.s.Decide(metadata.SetPartitionLeader{Partition: o.id, Leader: 2, Base: o.partition().PartitionEpoch}); err == nil {
			o.Fatal("elected without a comparison")
		}
	},
}

func TestLogsAreComparedAfterEveryCrash(t *testing.T) {
	for _, level := range []compat.Level{compat.LogReports.Level, compat.StrandedElections.Level} {
		for name, run := range afterFsyncedOutage {
			t.Run(fmt.Sprintf("level %d/%s", level, name), func(t *testing.T) {
				o := newOutage(t, level, "commit")
				o.unsynced = false
				o.fence(3, 2, 1)
				run(o)
			})
		}
	}
}

func TestLossOutlastsTheHistory(t *testing.T) {
	o := newOutage(t, compat.StrandedElections.Level, "commit")
	o.unsynced = false
	o.fence(3, 2, 1)
	afterFsyncedOutage["the other candidate is down"](o)
	elected := o.partition().LeaderEpoch
	for range 10 {
		o.fence(3)
		o.do(BrokerState{ID: 3, Epoch: AnyEpoch, Fenced: Clear})
	}
	if p := o.partition(); !p.MayHaveLost(elected-1) || p.MayHaveLost(elected) || p.LostFrom() != 90 {
		t.Fatalf("the loss was in epoch %d: %+v", elected, p)
	}
	o.fence(3)
	o.do(o.reportOf(1, elected, 1000))
	o.wait(silentWait)
	// The missing replica has led since, so it may have other records anywhere.
	if p := o.partition(); !p.MayHaveLost(elected) || p.LostFrom() != 0 {
		t.Fatalf("after a second loss: %+v", p)
	}
}

func TestCleanStopNeedsProof(t *testing.T) {
	for proven, leader := range map[bool]kafka.BrokerID{true: 1, false: kafka.NoLeader} {
		o := newOutage(t, compat.StrandedElections.Level, "commit")
		o.fence(3, 2, 1)
		old := o.s.Image.Broker(1)
		c := metadata.RegisterBroker{ID: 1, Incarnation: [16]byte{9}, Directory: old.Directory, Release: old.Release, Stopped: [16]byte{8}}
		if proven {
			c.Stopped = old.Incarnation
		}
		o.do(c)
		o.do(BrokerState{ID: 1, Epoch: AnyEpoch, Fenced: Clear})
		o.wantLeader(leader)
	}
}

// With sync=commit, no committed record is lost if each crash cuts or rolls back one replica,
// provided that two replicas had the record.
func TestOneShortLogLosesNothing(t *testing.T) {
	for seed := range 200 {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 966))
			r := &replicated{outage: newOutageWith(t, compat.StrandedElections.Level, nil)}
			r.unsynced = false
			for range 10 {
				var older [4][]kafka.LeaderEpoch
				for i := range 8 {
					r.work(rng, 2+rng.IntN(18))
					for id := range older {
						if i == 2 {
							older[id] = slices.Clone(r.logs[id])
						}
					}
				}
				order := lists.Map(rng.Perm(3), func(i int) kafka.BrokerID { return kafka.BrokerID(i + 1) })
				committed := len(r.committed)
				if victim := order[rng.IntN(3)]; rng.IntN(2) == 0 {
					r.loseTail(victim, rng.IntN(8))
				} else {
					r.logs[victim], r.confirmed[victim] = older[victim], 0
				}
				r.crashAll(order...)
				if len(r.committed) < committed {
					t.Fatalf("%d of %d committed records are left: %v", len(r.committed), committed, r.logs[1:])
				}
				for _, id := range lists.Without(order, r.partition().ISR) {
					r.follow(id, 1000)
				}
				r.commit()
			}
		})
	}
}

// All three lose power. The first to register is no candidate, but nothing was committed without
// it.
func TestPowerCutWithALateNodeLosesNothing(t *testing.T) {
	o := newOutage(t, compat.StrandedElections.Level, "commit")
	o.first = o.s.Image
	for _, id := range []kafka.BrokerID{1, 2} {
		b := o.s.Image.Broker(id)
		o.do(metadata.RegisterBroker{ID: id, Incarnation: [16]byte{7}, Directory: b.Directory, Release: b.Release, Crashed: true})
	}
	o.fence(3)
	for _, id := range []kafka.BrokerID{1, 2} {
		o.do(BrokerState{ID: id, Epoch: AnyEpoch, Fenced: Clear})
		o.do(o.reportOf(id, 0, 100))
	}
	o.wait(silentWait)
	o.wantLeader(1)
	o.wantLoss(false)
}

func TestLoneUnsyncedLogMayHaveLost(t *testing.T) {
	o := newOutageWith(t, compat.StrandedElections.Level, map[string]string{"sync": "interval", metadata.MinInsyncReplicasKey: "1"})
	o.fence(3, 2)
	o.watch(time.Hour)
	o.fence(1)
	o.back(1, 0, 40)
	o.wantLeader(1)
	o.wantLoss(true)
}

// Broker 1 returns with a copy from before it truncated a record that nobody else had.
func TestOlderDivergedCopyDoesNotWin(t *testing.T) {
	for _, order := range [][]kafka.BrokerID{{3, 2, 1}, {2, 3, 1}, {2, 1, 3}, {1, 2, 3}} {
		r := &replicated{outage: newOutageWith(t, compat.StrandedElections.Level, nil)}
		r.unsynced = false
		r.write()
		older := slices.Clone(r.logs[1])
		r.fence(1)
		for _, leader := range []kafka.BrokerID{2, 1} {
			r.lead(leader)
			r.write()
			for id := range kafka.BrokerID(3) {
				r.follow(id+1, 9)
			}
			r.commit()
		}
		r.logs[1], r.confirmed[1] = older, 0
		r.crashAll(order...)
	}
}

// All three crash, and two return with empty disks. The third was the first to leave the ISR, but
// nothing was committed without it. A later controller knows that too.
func TestFirstToLeaveOutlivesTheCandidates(t *testing.T) {
	for _, witnessed := range []bool{true, false} {
		o := newOutage(t, compat.StrandedElections.Level, "commit")
		if witnessed {
			o.first = o.s.Image
		}
		o.restart(1)
		o.fence(2, 3)
		o.wait(silentWait)
		o.wantLeader(kafka.NoLeader)
		o.first = nil
		o.disks[2]++
		o.disks[3]++
		o.restart(2, 3)
		for id, end := range map[kafka.BrokerID]kafka.Offset{1: 100, 2: 0, 3: 0} {
			o.do(o.reportOf(id, 0, end))
		}
		o.wait(silentWait)
		if witnessed {
			o.wantLeader(1)
		} else {
			o.wantLeader(kafka.NoLeader)
		}
	}
}

// Broker 1 has a long, uncommitted tail. Broker 2 has led since, and its committed records are at
// lower offsets.
func TestLossMayBeginBeforeTheElectedEnd(t *testing.T) {
	o := newOutageWith(t, compat.StrandedElections.Level, map[string]string{metadata.MinInsyncReplicasKey: "1"})
	o.fence(1, 3, 2)
	o.back(1, 0, 60)
	o.force()
	o.wantLeader(1)
	o.wantLoss(true)
	if from := o.partition().LostFrom(); from != 0 {
		t.Errorf("records may be lost only from offset %d", from)
	}
}
