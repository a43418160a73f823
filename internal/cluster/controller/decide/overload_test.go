package decide

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

type report = func(*metadata.Heartbeat)

func both(all ...report) report {
	return func(hb *metadata.Heartbeat) {
		for _, r := range all {
			r(hb)
		}
	}
}

func writes(rate int64) report {
	return func(hb *metadata.Heartbeat) { hb.DiskBytesPerSecond += rate }
}

func reads(rate int64) report {
	return func(hb *metadata.Heartbeat) {
		hb.DiskBytesPerSecond += rate
		hb.DiskReadBytesPerSecond = rate
	}
}

func starves(used time.Duration) report {
	return func(hb *metadata.Heartbeat) {
		crawls(hb)
		hb.Usage = metadata.Usage{CPUDelay: 80 * time.Millisecond, CPUPerSecond: used}
	}
}

func waitsFor(from ...kafka.BrokerID) report {
	return func(hb *metadata.Heartbeat) { hb.Congested = from }
}

func tested(rate int64) report {
	return func(hb *metadata.Heartbeat) { hb.TestedBytesPerSecond = rate }
}

func lacksFiles(hb *metadata.Heartbeat) {
	hb.Failure = metadata.Failure{Fault: metadata.FaultOpenFiles, Text: "it has no file descriptors left"}
}

func (w *ward) wantSpared(when string, id kafka.BrokerID, overloaded bool, text string) {
	w.t.Helper()
	if got := w.spared[id]; got.Overloaded != overloaded || !strings.Contains(got.Why, text) || text == "" && got.Why != "" {
		w.t.Errorf("%s: broker %d is told %+v, want overloaded=%v and %q", when, id, got, overloaded, text)
	}
}

func TestDemotionTellsLoadFromSickness(t *testing.T) {
	busy := writes(16e6)
	old := func(hb *metadata.Heartbeat) { hb.Usage = metadata.Usage{} }
	wide := tested(90e6)
	sends := func(hb *metadata.Heartbeat) { hb.Usage.NetworkBytesPerSecond = 100e6 }
	for name, c := range map[string]struct {
		reports  reports
		want     faults
		overload string // of broker 1
	}{
		"slow under equal load":   {reports{1: both(crawls, busy), 2: busy, 3: busy}, faults{1: metadata.FaultDiskSlow}, ""},
		"a backlog on busy disks": {reports{1: both(crawls, busy, reads(4e6)), 2: busy, 3: busy}, nil, "reads 3.8 MiB/s"},
		"catches up":              {reports{1: both(crawls, writes(25e6)), 2: busy, 3: busy}, nil, "moves 23.8 MiB/s"},
		"stalls under its load":   {reports{1: both(hangs, busy)}, nil, "has not finished"},
		"hangs under its load": {
			reports{1: both(busy, func(hb *metadata.Heartbeat) { hb.SyncAge = metadata.StallCertain })}, faults{1: metadata.FaultDiskHung}, "",
		},
		"others take its CPU":    {reports{1: starves(50 * time.Millisecond)}, faults{1: metadata.FaultCPU}, ""},
		"uses up its CPU":        {reports{1: starves(time.Second)}, nil, "short of CPU"},
		"no descriptors":         {reports{1: lacksFiles}, faults{1: metadata.FaultOpenFiles}, ""},
		"nobody has them":        {reports{1: lacksFiles, 2: lacksFiles, 3: lacksFiles}, nil, ""},
		"sends slowly":           {reports{2: both(waitsFor(1), wide), 3: both(waitsFor(1), wide)}, faults{1: metadata.FaultBandwidth}, ""},
		"receives slowly":        {reports{1: waitsFor(3), 2: wide, 3: wide}, faults{1: metadata.FaultBandwidth}, ""},
		"reports no traffic":     {reports{1: old, 2: both(waitsFor(1), wide), 3: both(waitsFor(1), wide)}, nil, "no other link"},
		"sends from a busy disk": {reports{1: both(crawls, reads(4e6)), 2: both(waitsFor(1), wide), 3: both(waitsFor(1), wide)}, nil, "reads 3.8"},
		"one test succeeds":      {reports{1: waitsFor(3), 2: wide}, nil, "no other link"},
		"all links are narrow":   {reports{2: waitsFor(1), 3: waitsFor(1)}, nil, "no other link"},
		"fills its network":      {reports{1: sends, 2: both(waitsFor(1), wide), 3: both(waitsFor(1), wide)}, nil, "no other link"},
		"all networks are full":  {reports{1: waitsFor(2), 2: waitsFor(1), 3: waitsFor(1, 2)}, nil, ""},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(7*time.Second, c.reports)
		w.want(name, c.want)
		w.wantSpared(name, 1, c.overload != "", c.overload)
		offset := w.s.Image.Offset()
		w.run(20*time.Minute, c.reports)
		if w.s.Image.Offset() != offset {
			t.Errorf("%s: the metadata keep changing", name)
		}
		w.run(time.Minute, nil)
		w.want(name+", afterwards", nil)
		w.wantSpared(name+", afterwards", 1, false, "")
	}
}

func TestDemotionForgivesLinksThatAreAllFull(t *testing.T) {
	for name, c := range map[string]struct {
		before reports
		want   faults
	}{
		"all links":        {reports{1: waitsFor(2), 2: waitsFor(3), 3: waitsFor(1)}, nil},
		"of one receiver":  {reports{3: waitsFor(1, 2)}, faults{1: metadata.FaultNetwork}},
		"only its links":   {reports{1: waitsFor(2), 3: waitsFor(1)}, faults{1: metadata.FaultNetwork}},
		"only other links": {reports{2: waitsFor(3)}, faults{1: metadata.FaultNetwork}},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(time.Second, c.before)
		w.run(5*time.Second, reports{1: misses(2, 3)})
		w.want(name, c.want)
		w.run(queueMemory, reports{1: misses(2, 3)})
		w.want(name+", long after", faults{1: metadata.FaultNetwork})
	}
}

func TestDemotionOfADiskThatCatchesUp(t *testing.T) {
	busy := writes(16e6)
	for rate, want := range map[int64]faults{18e6: nil, 17e6: {2: metadata.FaultDiskSlow}} {
		w := newWard(t, 3, compat.Newest)
		w.create()
		w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set}) // it leaves the ISR
		w.run(20*time.Second, reports{1: busy, 2: both(crawls, writes(rate)), 3: busy})
		w.want(fmt.Sprint("at a rate of ", rate), want)
	}
}

func TestDemotionRemembersTheLoadOfAStalledDisk(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.run(time.Second, reports{1: reads(10e6)})
	w.run(2*time.Second, reports{1: hangs})
	w.want("while it completes nothing", nil)
}

func TestDemotionIsUndoneIfTheSymptomFollows(t *testing.T) {
	busy := writes(16e6)
	on := func(id kafka.BrokerID) reports {
		r := reports{1: busy, 2: busy, 3: busy}
		r[id] = both(busy, crawls)
		return r
	}
	for _, newController := range []bool{false, true} {
		w := newWard(t, 3, compat.Newest)
		w.run(7*time.Second, on(1))
		w.want("at first", faults{1: metadata.FaultDiskSlow})
		if newController {
			w.v = NewLiveness(LivenessOptions{})
			w.v.Elected(w.now, w.s.Image, kafka.NoLeader, time.Time{})
		}
		w.run(8*time.Second, on(2))
		w.want("when the symptom has moved", nil)
		w.wantSpared("when the symptom has moved", 2, true, "followed the work from broker 1 to 2")
		offset := w.s.Image.Offset()
		w.run(time.Hour, on(1))
		if w.s.Image.Offset() != offset {
			t.Error("a broker is demoted while the load lasts")
		}
		w.run(holdTime, nil)
		w.run(7*time.Second, on(1))
		w.want("long after the load", faults{1: metadata.FaultDiskSlow})
	}
}

func TestDemotionResumesIfTheSymptomStaysBehind(t *testing.T) {
	busy := writes(16e6)
	second := reports{1: busy, 2: both(busy, crawls), 3: busy}
	for _, workReturns := range []bool{false, true} {
		w := newWard(t, 3, compat.Newest)
		partition := w.create()
		w.run(7*time.Second, reports{1: both(busy, crawls), 2: busy, 3: busy})
		w.run(8*time.Second, second)
		w.want("when the symptom seems to have moved", nil)
		if partition().Leader != 2 {
			t.Fatalf("the leader is %d", partition().Leader)
		}
		var want faults
		if workReturns {
			topic := kafka.TopicID{1}
			back := &pb.PartitionChanged{TopicId: topic[:], Isr: &pb.BrokerList{Ids: []int32{1, 2, 3}}, LeaderPlusOne: new(int32(2))}
			w.apply(&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: back}})
			want = faults{2: metadata.FaultDiskSlow}
		}
		w.run(followWindow+holdTime, second)
		w.want(fmt.Sprint("after the hold, with the work returned: ", workReturns), want)
	}
}

func TestDemotionAsksHealthyBrokersForSpeedTests(t *testing.T) {
	w := newWard(t, 4, compat.Newest)
	want := func(when string, to map[kafka.BrokerID]kafka.BrokerID) {
		t.Helper()
		got := map[kafka.BrokerID]kafka.BrokerID{}
		for id, p := range w.v.brokers {
			if p.speedTest.Wanted {
				got[id] = p.speedTest.To
			}
		}
		if !maps.Equal(got, to) {
			t.Errorf("%s: the tests are %v, want %v", when, got, to)
		}
	}
	want("without congestion", nil)
	w.run(time.Second, reports{2: waitsFor(1, 3)})
	want("with a congested broker", map[kafka.BrokerID]kafka.BrokerID{1: 3, 3: 4, 4: 1})
	w.run(5*time.Second, reports{1: tested(90e6), 2: waitsFor(1, 3), 3: tested(90e6)})
	w.run(time.Hour, reports{2: waitsFor(1, 3)})
	w.want("while its queues last", faults{2: metadata.FaultBandwidth})
	want("after its demotion", nil)
}

func TestDemotionHasABrake(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	for id := kafka.BrokerID(1); id <= 2; id++ { // idle disks: the work does not explain it
		w.run(8*time.Second, reports{id: crawls})
		w.want("one after the other", faults{id: metadata.FaultDiskSlow})
	}
	w.run(time.Minute, reports{3: crawls})
	w.want("the third", nil)
	w.wantSpared("the third", 3, false, "too many other brokers")
	w.run(time.Second, reports{3: func(hb *metadata.Heartbeat) { hb.SyncAge = metadata.StallCertain }})
	w.want("a certain fault", faults{3: metadata.FaultDiskHung})
}

func TestDemotionSparesNoBrokerWithoutALease(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	for id := kafka.BrokerID(1); id <= 3; id++ {
		w.run(30*time.Second, reports{id: crawls})
	}
	leaseless := reports{3: both(crawls, func(hb *metadata.Heartbeat) { hb.Lease = metadata.LeaseMissing })}
	w.run(time.Second, leaseless)
	w.want("with the brake engaged", nil)
	w.run(leasePatience, leaseless)
	w.want("without a lease", faults{3: metadata.FaultDiskSlow})
}

func TestDemotionOfAStutteringDisk(t *testing.T) {
	for stalls, want := range map[int]faults{1: nil, 4: {2: metadata.FaultDiskSlow}} {
		w := newWard(t, 3, compat.Newest)
		began := w.now
		w.run(9*time.Second, reports{2: func(hb *metadata.Heartbeat) {
			const period = 2500 * time.Millisecond
			if since := w.now.Sub(began) + 100*time.Millisecond; since%period < 1500*time.Millisecond && int(since/period) < stalls {
				hb.SyncAge = since % period
			}
		}})
		w.want("after stalls of 1.5 s", want)
	}
}

func TestDemotionObeysTheOperator(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	set := func(name, value string) {
		w.do(metadata.SetConfig{
			Resource: metadata.Resource{Type: metadata.BrokerResource, Name: name}, Values: map[string]*string{config.DemotionKey: &value},
		})
	}
	sick := reports{2: hangs}
	demoted := faults{2: metadata.FaultDiskHung}
	w.run(4*time.Second, reports{2: both(hangs, func(hb *metadata.Heartbeat) { hb.DemotionOff = true })})
	w.want("started with false", nil)
	w.run(4*time.Second, sick)
	w.want("by default", demoted)
	set("", "false")
	w.run(time.Second, sick)
	w.want("off for the cluster", nil)
	w.wantSpared("off for the cluster", 2, false, config.DemotionKey)
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
	w.run(500*time.Millisecond, sick)
	w.want("after its return", nil)
	set("2", "true")
	w.run(4*time.Second, sick)
	w.want("on for the broker", demoted)
	set("", "true")
	set("2", "false")
	w.run(time.Second, sick)
	w.want("off for the broker", nil)
}

func TestDemotionNamesNoNewFaultAtLevel13(t *testing.T) {
	w := newWard(t, 3, 13)
	w.run(3*time.Second, reports{2: lacksFiles})
	w.want("level 13", faults{2: metadata.NoFault})
}

func TestFailingReplicaLeavesTheISR(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	partition := w.create()
	fails := func(hb *metadata.Heartbeat) { hb.Failing = []kafka.TopicPartition{{Topic: kafka.TopicID{1}}} }
	w.run(time.Second, reports{1: fails})
	if p := partition(); p.Leader != 2 || !slices.Equal(p.ISR, []kafka.BrokerID{2, 3}) {
		t.Errorf("leader %d, ISR %v", p.Leader, p.ISR)
	}
	offset := w.s.Image.Offset()
	w.run(time.Second, reports{1: fails, 2: fails, 3: fails})
	if w.s.Image.Offset() != offset {
		t.Errorf("the ISR is %v, below min.insync.replicas", partition().ISR)
	}
}

func TestDemotionOfABusyDiskThatHasBecomeSlower(t *testing.T) {
	busy := writes(16e6)
	for name, c := range map[string]struct {
		calm  time.Duration
		later report
		want  faults
	}{
		"with the same work":  {time.Minute, busy, faults{1: metadata.FaultDiskSlow}},
		"with more writes":    {time.Minute, writes(18e6), nil},
		"with reads":          {time.Minute, both(busy, reads(1e6)), nil},
		"soon after the load": {proofTime / 2, busy, nil},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(c.calm, reports{1: busy})
		w.run(7*time.Second, reports{1: both(c.later, crawls)})
		w.want(name, c.want)
		w.run(time.Hour, reports{1: both(c.later, crawls)})
		w.want(name+", an hour later", c.want)
	}
}

// stallsFor lets disks with a load stall at once, and finish their operations.
func (w *ward) stallsFor(d time.Duration, load int64, ids ...kafka.BrokerID) {
	w.run(time.Second, reports{1: writes(load), 2: writes(load), 3: writes(load)})
	began := w.now
	r := reports{}
	for _, id := range ids {
		r[id] = func(hb *metadata.Heartbeat) { hb.SyncAge = w.now.Sub(began) }
	}
	w.run(d, r)
}

func TestDemotionSparesDisksThatTakeTurnsStalling(t *testing.T) {
	hung := faults{2: metadata.FaultDiskHung}
	for name, c := range map[string]struct {
		load         int64
		pause, stall time.Duration
		want         faults
	}{
		"under load":          {4e6, 5 * time.Second, 30 * time.Second, nil},
		"for much longer":     {4e6, 5 * time.Second, 45 * time.Second, hung},
		"without load":        {0, 5 * time.Second, 7 * time.Second, hung},
		"long after the rest": {4e6, enduredMemory, 7 * time.Second, hung},
	} {
		w := newWard(t, 3, compat.Newest)
		w.stallsFor(20*time.Second, c.load, 1, 2, 3)
		w.run(c.pause, nil)
		w.stallsFor(c.stall, c.load, 2)
		w.want(name, c.want)
		if c.want == nil {
			w.wantSpared(name, 2, true, "have recovered from such stalls")
		}
	}
}

func TestDemotionOfTheDiskThatDoesNotRecover(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.stallsFor(20*time.Second, 4e6, 1, 2, 3)
	w.run(stallMemory+time.Second, reports{2: func(hb *metadata.Heartbeat) { hb.SyncAge = 19 * time.Second }})
	w.want("after a stall of all disks", faults{2: metadata.FaultDiskHung})
}

func TestDemotionOfAStarvedBrokerWithAQuickDisk(t *testing.T) {
	waits := func(used time.Duration) report {
		return func(hb *metadata.Heartbeat) {
			hb.Usage = metadata.Usage{CPUDelay: 300 * time.Millisecond, CPUPerSecond: used}
		}
	}
	for name, c := range map[string]struct {
		lasts   time.Duration
		reports reports
		want    faults
	}{
		"alone":           {6 * time.Second, reports{2: waits(0)}, faults{2: metadata.FaultCPU}},
		"after one pause": {4500 * time.Millisecond, reports{2: waits(0)}, nil},
		"by its own work": {time.Minute, reports{2: waits(time.Second)}, nil},
		"with the others": {time.Minute, reports{1: waits(0), 2: waits(0), 3: waits(0)}, nil},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(c.lasts, c.reports)
		w.want(name, c.want)
	}
}

func TestControllerStaysWhileAllLinksAreFull(t *testing.T) {
	for full, wantStays := range map[bool]bool{true: true, false: false} {
		w := newWard(t, 3, compat.Newest)
		w.run(2*reconnectTime, nil)
		if full {
			w.run(time.Second, reports{1: waitsFor(2), 2: waitsFor(3), 3: waitsFor(1)})
		}
		w.run(500*time.Millisecond, reports{1: misses(2, 3)})
		if why := w.v.HandOver(w.now, w.s.Image, 1, 0); (why == "") != wantStays {
			t.Errorf("with full links: %v, the reason to hand over is %q", full, why)
		}
		if w.v.saturated(w.now.Add(queueMemory), w.s.Image, 1) {
			t.Error("the reports of silent brokers count for ever")
		}
	}
}
