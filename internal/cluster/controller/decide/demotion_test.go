package decide

import (
	"maps"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// ward is a controller with brokers that send two heartbeats a second. Brokers 1 to 3 vote.
type ward struct {
	t       *testing.T
	s       State
	v       *Liveness
	now     time.Time
	reports reports
	yielded map[kafka.BrokerID]bool
	spared  map[kafka.BrokerID]metadata.Spared
}

// reports change the heartbeats of brokers that are not healthy.
type reports map[kafka.BrokerID]func(*metadata.Heartbeat)

type faults map[kafka.BrokerID]metadata.Fault

func newWard(t *testing.T, brokers kafka.BrokerID, level compat.Level) *ward {
	w := &ward{t: t, v: NewLiveness(LivenessOptions{}), now: time.Unix(1_700_000_000, 0), yielded: map[kafka.BrokerID]bool{}}
	w.spared = map[kafka.BrokerID]metadata.Spared{}
	w.s = State{Image: metadata.Empty(), Limits: Limits{PartitionsPerRequest: 10, Partitions: 10}}
	var voters []metadata.Voter
	for id := kafka.BrokerID(1); id <= brokers; id++ {
		w.do(metadata.RegisterBroker{ID: id, Incarnation: [16]byte{1}, Directory: [16]byte{byte(id)}})
		voters = append(voters, metadata.Voter{ID: id, Directory: [16]byte{byte(id)}})
	}
	w.apply(levelRaised(level, nil), &pb.Record{Kind: &pb.Record_VotersChanged{VotersChanged: &pb.VotersChanged{Voters: metadata.VoterMessages(voters[:3])}}})
	w.v.Elected(w.now, w.s.Image, kafka.NoLeader, time.Time{})
	w.run(5*time.Second, nil)
	return w
}

func (w *ward) apply(records ...*pb.Record) {
	w.s.Image, _ = w.s.Image.Apply(w.s.Image.Offset()+1, &pb.Entry{TimeMs: w.now.UnixMilli(), Records: records})
}

func (w *ward) do(command any) {
	w.t.Helper()
	d, err := w.s.Decide(command)
	if err != nil {
		w.t.Fatal(err)
	}
	w.apply(d.Records...)
}

func (w *ward) run(d time.Duration, r reports) {
	w.reports = r
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(500 * time.Millisecond) {
		for b := range w.s.Image.Brokers() {
			if w.beat(b) {
				w.beat(b)
			}
		}
	}
}

// beat sends a heartbeat, and reports whether the broker has to yield its lease.
func (w *ward) beat(b *metadata.Broker) bool {
	hb := metadata.Heartbeat{Broker: b.ID, Epoch: b.Epoch, Incarnation: b.Incarnation, Applied: w.s.Image.Offset(), Ready: true,
		Lease: metadata.LeaseHeld, DiskLatency: time.Millisecond, Usage: metadata.Usage{NetworkBytesPerSecond: 1000}}
	if w.yielded[b.ID] {
		hb.Lease = metadata.LeaseMissing
	}
	if report := w.reports[b.ID]; report != nil {
		report(&hb)
	}
	commands, err := w.v.Heartbeat(w.now, w.s.Image, hb)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, c := range commands {
		w.do(c)
		w.v.Done(w.now, c, true, w.s.Image.Offset(), nil)
	}
	answer, err := w.v.Answer(w.s.Image, w.s.Image, hb)
	if err != nil || answer.Yield && answer.Lease != 0 {
		w.t.Fatalf("answer %+v, %v", answer, err)
	}
	w.yielded[b.ID] = answer.Yield
	w.spared[b.ID] = answer.Spared
	return answer.Yield
}

func (w *ward) want(when string, want faults) {
	w.t.Helper()
	got := faults{}
	for b := range w.s.Image.Brokers() {
		if b.Demoted {
			got[b.ID] = b.Fault
		}
	}
	if !maps.Equal(got, want) {
		w.t.Errorf("%s: the demoted brokers and their faults are %v, want %v", when, got, want)
	}
}

func hangs(hb *metadata.Heartbeat)    { hb.SyncAge = 3 * time.Second }
func crawls(hb *metadata.Heartbeat)   { hb.DiskLatency = 200 * time.Millisecond }
func idles(hb *metadata.Heartbeat)    { hb.DiskLatency = 0 }
func unleased(hb *metadata.Heartbeat) { hb.Lease = metadata.LeaseMissing }

func toils(hb *metadata.Heartbeat) {
	crawls(hb)
	hb.DiskBytesPerSecond = 100e6
}

func misses(ids ...kafka.BrokerID) func(*metadata.Heartbeat) {
	return func(hb *metadata.Heartbeat) {
		for _, id := range ids {
			hb.Unreachable = append(hb.Unreachable, metadata.Unreachable{Broker: id, Cause: "timeout"})
		}
	}
}

func TestDemotionBlamesTheSickBroker(t *testing.T) {
	for name, c := range map[string]struct {
		reports reports
		want    faults
	}{
		"hung disk":            {reports{2: hangs}, faults{2: metadata.FaultDiskHung}},
		"slow disk":            {reports{2: crawls}, faults{2: metadata.FaultDiskSlow}},
		"no lease":             {reports{2: unleased}, faults{2: metadata.FaultNoLease}},
		"reaches nobody":       {reports{2: misses(1, 3)}, faults{2: metadata.FaultNetwork}},
		"nobody reaches it":    {reports{2: misses(1), 3: misses(1)}, faults{1: metadata.FaultNetwork}},
		"one link, one end":    {reports{2: misses(3), 3: misses(2)}, faults{3: metadata.FaultNetwork}},
		"all disks slow":       {reports{1: crawls, 2: crawls, 3: crawls}, nil},
		"most disks slow":      {reports{1: crawls, 2: crawls}, nil},
		"the others idle":      {reports{1: crawls, 2: idles, 3: idles}, nil},
		"slow under its load":  {reports{1: toils}, nil},
		"nobody has a lease":   {reports{1: unleased, 2: unleased, 3: unleased}, nil},
		"all links are broken": {reports{1: misses(2, 3), 2: misses(1, 3), 3: misses(1, 2)}, nil},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(7*time.Second, c.reports)
		w.want(name, c.want)
		offset := w.s.Image.Offset()
		w.run(20*time.Minute, c.reports)
		if w.s.Image.Offset() != offset {
			t.Errorf("%s: the metadata keep changing", name)
		}
	}
}

func TestDemotionIgnoresStallsThatAllHave(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	began := w.now
	// Each fsync takes 3 s, and the disks are out of step.
	staggered := func(hb *metadata.Heartbeat) {
		hb.SyncAge = max(0, w.now.Sub(began)-time.Duration(hb.Broker)*500*time.Millisecond) % (3 * time.Second)
	}
	for range 60 {
		w.run(time.Second, reports{1: staggered, 2: staggered, 3: staggered})
		w.want("all disks stall", nil)
	}
}

func TestDemotionWaitsForTheLease(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.run(2*time.Second, reports{2: func(hb *metadata.Heartbeat) {
		hangs(hb)
		hb.Lease = metadata.LeaseHeld
	}})
	w.want("while it has a lease", nil)
	w.run(500*time.Millisecond, reports{2: hangs})
	w.want("after it has yielded", faults{2: metadata.FaultDiskHung})
}

func TestDemotionsAreOneAtATime(t *testing.T) {
	w := newWard(t, 7, compat.Newest)
	w.run(2*time.Second, reports{4: hangs, 5: hangs})
	w.want("at first", faults{4: metadata.FaultDiskHung})
	w.run(2*time.Second, reports{4: hangs, 5: hangs})
	w.want("later", faults{4: metadata.FaultDiskHung, 5: metadata.FaultDiskHung})
}

func TestDemotionBacksOff(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	relapse := func(probation time.Duration) {
		t.Helper()
		w.run(time.Second, reports{2: hangs})
		w.run(5*time.Second, nil)
		w.run(time.Second, reports{2: hangs}) // the probation starts over
		w.run(probation, nil)
		w.want("within "+probation.String(), faults{2: metadata.FaultDiskHung})
		w.run(time.Second, nil)
		w.want("after "+probation.String(), nil)
	}
	for _, seconds := range []time.Duration{10, 20, 40, 80, 160, 320, 600, 600} {
		relapse(seconds * time.Second)
	}
	w.run(15*time.Minute, nil)
	relapse(10 * time.Second)
}

func TestDemotionOfAFlappingBroker(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	flapping := faults{2: metadata.FaultFlapping}
	for _, want := range []faults{nil, nil, flapping, flapping, flapping} {
		w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
		w.run(6*time.Second, nil)
		w.want("after its return", want)
	}
	w.run(6*time.Second, nil)
	w.want("once it stays", nil)
}

func TestDemotionLeavesTimeToReconnect(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
	w.run(3*time.Second, reports{1: misses(2), 3: misses(2)})
	w.want("just after its return", nil)
}

func TestDemotionNamesNoFaultBelowItsLevel(t *testing.T) {
	w := newWard(t, 3, compat.Faults.Level-1)
	w.run(time.Second, reports{2: hangs})
	w.want("level 12", faults{2: metadata.NoFault})
}

// create creates a partition on brokers 1 to 3, and returns a function that returns its state.
func (w *ward) create() func() *metadata.Partition {
	id := kafka.TopicID{1}
	topic := metadata.CreateTopic{Name: "t", ID: id, Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{{1, 2, 3}}}
	w.do(CreateTopics{Topics: []metadata.CreateTopic{topic}})
	return func() *metadata.Partition { return w.s.Image.Partition(kafka.TopicPartition{Topic: id}) }
}

func TestDemotionReplacesALeaderWithoutFollowers(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	partition := w.create()
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set}) // may lack committed records
	w.do(BrokerState{ID: 3, Epoch: AnyEpoch, Fenced: Set})
	w.run(2*time.Second, reports{1: misses(2, 3)})
	if p := partition(); p.Leader != 3 || !slices.Equal(p.ISR, []kafka.BrokerID{3}) {
		t.Errorf("leader %d, ISR %v, want the eligible replica 3", p.Leader, p.ISR)
	}
}

// A replica outside the ISR lacks acks=1 records, which a short stall must not cost.
func TestDemotionWaitsBeforeItGivesUpRecords(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	partition := w.create()
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
	w.do(BrokerState{ID: 3, Epoch: AnyEpoch, Fenced: Set})
	w.run(4*time.Second, reports{1: hangs})
	w.run(8*time.Second, nil)
	if leader := partition().Leader; leader != 1 {
		t.Errorf("broker %d leads after a short stall", leader)
	}
	w.run(6*time.Second, reports{1: hangs})
	if leader := partition().Leader; leader != 3 {
		t.Errorf("broker %d leads after a long stall", leader)
	}
}

func TestDemotionNamesAWorseFault(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.run(7*time.Second, reports{2: crawls})
	w.run(2*time.Second, reports{2: misses(1, 3)})
	w.want("slow, then cut off", faults{2: metadata.FaultNetwork})
}

func TestDemotionDistrustsAVoterThatHasJustStarted(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
	w.run(3*time.Second, reports{1: misses(8, 9), 3: misses(8, 9)})
	if why := w.v.HandOver(w.now, w.s.Image, 1, 0); why != "" {
		t.Error(why)
	}
}

func TestDemotionCoversNewPartitions(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.run(time.Second, reports{1: hangs})
	partition := w.create()
	w.run(500*time.Millisecond, reports{1: hangs})
	if p := partition(); p.Leader != 2 || !slices.Equal(p.ISR, []kafka.BrokerID{2, 3}) {
		t.Errorf("leader %d, ISR %v", p.Leader, p.ISR)
	}
}

func TestDemotionOfTheController(t *testing.T) {
	for name, c := range map[string]struct {
		reports reports
		want    bool
	}{
		"healthy":               {nil, false},
		"hung disk":             {reports{1: hangs}, true},
		"slow disk":             {reports{1: crawls}, true},
		"broken links":          {reports{2: misses(1), 3: misses(1)}, true},
		"has fenced live nodes": {reports{1: misses(8, 9)}, true},
		"two nodes are dead":    {reports{1: misses(8, 9), 2: misses(8, 9), 3: misses(8, 9)}, false},
	} {
		w := newWard(t, 3, compat.Newest)
		w.run(7*time.Second, c.reports)
		if why := w.v.HandOver(w.now, w.s.Image, 1, 0); (why != "") != c.want {
			t.Errorf("%s: the reason to hand over is %q", name, why)
		}
	}
}

// A demoted broker goes on leading while nobody else can. Once others can, it must yield again.
func TestLateHandoverWaitsForTheLease(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	partition := w.create()
	w.do(BrokerState{ID: 2, Epoch: AnyEpoch, Fenced: Set})
	w.do(BrokerState{ID: 3, Epoch: AnyEpoch, Fenced: Set})
	w.run(2*time.Second, reports{1: hangs})
	w.run(time.Second, nil)
	w.want("after the stall", faults{1: metadata.FaultDiskHung})
	grow := metadata.UpdateISR{Partition: kafka.TopicPartition{Topic: kafka.TopicID{1}}}
	grow.LeaderEpoch = partition().LeaderEpoch
	grow.Base = partition().PartitionEpoch
	for b := range w.s.Image.Brokers() {
		grow.ISR = append(grow.ISR, metadata.ISRMember{Broker: b.ID, Epoch: b.Epoch})
	}
	w.do(grow)
	w.run(time.Second, reports{1: func(hb *metadata.Heartbeat) { hb.Lease = metadata.LeaseHeld }})
	if leader := partition().Leader; leader != 1 {
		t.Errorf("broker %d leads while broker 1 has its lease", leader)
	}
	w.run(500*time.Millisecond, nil)
	if p := partition(); p.Leader != 2 || slices.Contains(p.ISR, 1) {
		t.Errorf("leader %d and ISR %v after broker 1 has yielded", p.Leader, p.ISR)
	}
}
