package replication

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/storage/wal"
)

// movingImage has one partition, led by broker 1, that a reassignment adds broker 2 to, with a
// value of a key of all brokers.
func movingImage(at metadata.Offset, topicConfig, brokerConfig []*pb.ConfigEntry) *metadata.Image {
	id := partitionID(0).Topic
	p := &metadata.Partition{Leader: 1, Replicas: []kafka.BrokerID{1, 2}, ISR: []kafka.BrokerID{1},
		Reassignment: &metadata.Reassignment{Original: []kafka.BrokerID{1}, Target: []kafka.BrokerID{2}}}
	img, _ := metadata.Empty().Apply(at, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "moving", Id: id[:], Partitions: []*pb.Partition{metadata.PartitionMessage(p)}, Config: topicConfig}}},
		{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{ResourceType: int32(metadata.BrokerResource), Set: brokerConfig}}},
	}})
	return img
}

func entry(key, value string) []*pb.ConfigEntry { return []*pb.ConfigEntry{{Key: key, Value: value}} }

// TestMoveIsThrottled fills a new replica at a limit that is then raised, which takes effect at
// once. Once it is in sync, producers do not wait for the limit. (Moves without a limit make
// producers wait for seconds.)
func TestMoveIsThrottled(t *testing.T) {
	everything := append(entry("leader.replication.throttled.replicas", "0:1"), entry("follower.replication.throttled.replicas", "0:2")...)
	for _, tc := range []struct {
		key   string
		topic []*pb.ConfigEntry
	}{
		{"rebalance.bytes.per.second", nil},
		{"leader.replication.throttled.rate", everything},
		{"follower.replication.throttled.rate", everything},
	} {
		t.Run(tc.key, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var img atomic.Pointer[metadata.Image]
				img.Store(movingImage(1, tc.topic, entry(tc.key, "100000")))
				c := newFakeCluster(t, 2, Options{Image: img.Load, Config: config.NewLive(config.Default())})
				id := partitionID(0)
				c.nodes[1].apply(id, 1, 0, 1, 2)
				p := c.nodes[1].part(id)
				p.behind = true
				for range 3000 {
					p.produce(1, 1000)
				}
				c.nodes[2].apply(id, 1, 0, 1, 2)
				time.Sleep(10 * time.Second)
				q := c.nodes[2].part(id)
				if n := len(q.content()); n < 800_000 || n > 1_200_000 {
					t.Errorf("%d bytes after 10 s at 100,000 bytes per second", n)
				}
				img.Store(movingImage(2, tc.topic, entry(tc.key, "10000000")))
				time.Sleep(2 * time.Second)
				if !reaches(q, p.end, 0) {
					t.Errorf("%d of %d bytes 2 s after the limit was raised", len(q.content()), 3_000_000)
				}

				img.Store(movingImage(3, tc.topic, entry(tc.key, "1024")))
				p.mu.Lock()
				p.behind = false
				p.mu.Unlock()
				before := time.Now()
				for range 100 {
					p.committed(p.produce(1, 1000))
				}
				if took := time.Since(before); took > time.Second {
					t.Errorf("producers waited %v for a replica that is in sync", took)
				}
				c.close()
			})
		})
	}
}

// TestKafkasLimits: they replace the automatic rates and rebalance.bytes.per.second, but only for
// the replicas that they list.
func TestKafkasLimits(t *testing.T) {
	const added, lagging = 2, 3 // neither is in sync
	for _, tc := range []struct {
		rate     string // rebalance.bytes.per.second
		side     string
		listed   string
		follower kafka.BrokerID
		want     []int64
	}{
		{"-1", "leader", "0:1", added, []int64{5000}},
		{"-1", "follower", "0:2", added, []int64{5000}},
		{"100000", "leader", "0:1", added, []int64{5000}},
		{"-1", "leader", "*", lagging, []int64{5000}},
		{"-1", "follower", "*", lagging, []int64{5000}},
		{"-1", "leader", "1:1", added, []int64{rebalance.Automatic}},
		{"-1", "follower", "0:2", lagging, []int64{rebalance.Automatic}},
	} {
		rates := append(entry(tc.side+".replication.throttled.rate", "5000"), entry("rebalance.bytes.per.second", tc.rate)...)
		img := movingImage(1, entry(tc.side+".replication.throttled.replicas", tc.listed), rates)
		s := newStreams(Options{Config: config.NewLive(config.Default())}, nil)
		var got []int64
		for _, l := range s.limitsOf(nil, &s.sent, img, peer.CatchUp, partitionID(0), tc.follower) {
			got = append(got, l.rate)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%+v: limits of %v bytes per second", tc, got)
		}
	}
}

// A leader applies the rate that its follower was started with, unless one was set since.
func TestRateInFollowersFile(t *testing.T) {
	const key = "follower.replication.throttled.rate"
	static := metadata.StaticConfig(2)
	for want, dynamic := range map[int64][]*pb.ConfigEntry{5000: nil, 7000: entry(key, "7000")} {
		img, _ := movingImage(1, entry("follower.replication.throttled.replicas", "*"), dynamic).Apply(2, &pb.Entry{Records: []*pb.Record{{
			Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{ResourceType: int32(static.Type), ResourceName: static.Name, Set: entry(key, "5000")}},
		}}})
		s := newStreams(Options{Config: config.NewLive(config.Default())}, nil)
		if got := s.limitsOf(nil, &s.sent, img, peer.CatchUp, partitionID(0), 2); len(got) != 1 || got[0].rate != want {
			t.Errorf("limits %+v, want %d bytes per second", got, want)
		}
	}
}

// TestMoveEndsUnderLoad fills a new replica while producers write to its partition three times as
// fast as the automatic limit.
func TestMoveEndsUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		img := movingImage(1, nil, nil)
		c := newFakeCluster(t, 2, Options{Image: func() *metadata.Image { return img }, Config: config.NewLive(config.Default()),
			Limits: Limits{MoveRate: 100_000, CatchUpBytes: 100_000}})
		moving, other := partitionID(0), partitionID(1)
		c.nodes[1].apply(moving, 1, 0, 1, 2)
		c.nodes[1].apply(other, 1, 0, 1, 2)
		c.nodes[2].apply(other, 1, 0, 1, 2)
		p, hot := c.nodes[1].part(moving), c.nodes[1].part(other)
		p.behind = true
		for range 1000 {
			p.produce(1, 1000)
		}
		for range 200 { // without traffic of in-sync replicas, there is no limit
			hot.produce(1, 100)
			time.Sleep(10 * time.Millisecond)
		}
		c.nodes[2].apply(moving, 1, 0, 1, 2)
		end := func(p *fakePart) kafka.Offset {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.end
		}
		began := time.Now()
		for lag := kafka.Offset(1000); lag > 20; lag = end(p) - end(c.nodes[2].part(moving)) {
			p.produce(1, 3000)
			hot.produce(1, 100)
			time.Sleep(10 * time.Millisecond)
			if took := time.Since(began); took > time.Minute {
				t.Fatalf("the replica lacks %d records after %v", lag, took)
			}
		}
		if took := time.Since(began); took < 7*time.Second {
			t.Errorf("1 MB was copied in %v, the limit is 100 kB/s", took)
		}
		c.close()
	})
}

// TestCopiesAreLoggedByReference checks that frames within the automatic limits are large enough
// for the follower's write-ahead log to refer to their records, so that its group commits do not
// write them.
func TestCopiesAreLoggedByReference(t *testing.T) {
	for name, img := range map[string]*metadata.Image{"a replica that lags": nil, "a replica that is added": movingImage(1, nil, nil)} {
		s := newStreams(Options{Image: func() *metadata.Image { return img }, Config: config.NewLive(config.Default())}, nil)
		s.hot.Add(1 << 20)
		o := &outbound{s: s, kind: peer.CatchUp, follower: 2}
		f := &flow{o: o, request: follow{id: partitionID(0)}, limitsAt: -1}
		if bytes, least := o.allow(f, 4<<20), int(config.Default().WALReferenceMinBytes); len(f.limits) != 1 || bytes < 2*least || bytes > 4*least {
			t.Errorf("%s: %d limits, a frame of %d bytes; references begin at %d", name, len(f.limits), bytes, least)
		}
	}
}

// Producers that are stalled for a second still count.
func TestTrafficOutlastsAStall(t *testing.T) {
	var hot traffic
	began := time.Now()
	for _, step := range []struct {
		millis, count int64
		limited       bool
	}{{0, 0, false}, {500, 1000, true}, {1000, 1000, true}, {2000, 1000, true}, {2100, 2000, true}, {4100, 2000, false}, {4200, 2001, true}} {
		if rate := hot.rate(began.Add(time.Duration(step.millis)*time.Millisecond), step.count); rate > 0 != step.limited {
			t.Errorf("after %d ms: %.0f bytes per second", step.millis, rate)
		}
	}
}

// A copy that begins after the producers have stopped has no limit from its first frame on.
func TestPastTrafficLimitsNoCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStreams(Options{Syncs: func() wal.Syncs { return wal.Syncs{} }}, nil)
		s.ctx = t.Context()
		go s.keepPace()
		s.hot.Add(1 << 30)
		time.Sleep(trafficPause + 2*paceInterval)
		lagging := limit{&s.sent.catchUp, rebalance.Automatic, &s.lagging}
		if _, normal := s.check(s.clock.Now(), &lagging); normal > 0 {
			t.Errorf("the copy is limited to %.0f bytes per second", normal)
		}
	})
}

// Hurry lifts the automatic limit of replicas that lag for a short time, and no other limit.
func TestHurry(t *testing.T) {
	s := newStreams(Options{}, nil)
	s.hurry()
	now := s.clock.Now()
	limited := func(at time.Time, l limit) bool {
		s.hot.Add(1 << 20)
		_, normal := s.check(at, &l)
		return normal > 0
	}
	lagging := limit{&s.sent.catchUp, rebalance.Automatic, &s.lagging}
	during := s.hurryUntil.Load().Add(-time.Second)
	if limited(during, lagging) {
		t.Error("a replica that lags is limited")
	}
	if !limited(during, limit{&s.sent.moves, rebalance.Automatic, &s.added}) || !limited(during, limit{limiter: &s.sent.leader, rate: 1}) {
		t.Error("a move or an operator's throttle is not limited")
	}
	if !limited(now.Add(hurryFor), lagging) {
		t.Error("the limit does not return")
	}
}

// Full disks still take committed offsets and markers, which must not slow the moves off them.
func TestFullDisksHaveNoProducers(t *testing.T) {
	orders, offsets := partitionID(0), kafka.TopicPartition{Topic: kafka.TopicID{0xff}}
	for name, c := range map[string]struct {
		full, refuses bool
		written       kafka.TopicPartition
		limited       bool
	}{
		"commits":                      {written: offsets, limited: true},
		"commits beside a full disk":   {full: true, written: offsets},
		"producers beside a full disk": {full: true, written: orders, limited: true},
		"markers on the full disk":     {full: true, refuses: true, written: orders},
	} {
		img := imageWithDisk(c.full, offsets.Topic)
		s := newStreams(Options{
			Image:            func() *metadata.Image { return img },
			RefusesProducers: func() bool { return c.refuses },
		}, nil)
		s.checkSpace()
		s.hot.Add(s.produced(c.written, 100))
		_, normal := s.check(s.clock.Now(), &limit{&s.sent.moves, rebalance.Automatic, &s.added})
		if normal > 0 != c.limited {
			t.Errorf("%s: a move is limited to %.0f bytes per second", name, normal)
		}
	}
}

// imageWithDisk has broker 1, whose disk may be full, and the topic of committed offsets.
func imageWithDisk(full bool, offsets kafka.TopicID) *metadata.Image {
	broker := &pb.BrokerRegistered{Id: 1, Incarnation: make([]byte, 16), Directory: make([]byte, 16)}
	state := &pb.BrokerFencing{Id: 1, Slow: full, Fault: int32(metadata.FaultDiskFull)}
	topic := &pb.TopicCreated{Name: kafka.OffsetsTopic, Id: offsets[:], Internal: true}
	img, _ := movingImage(1, nil, nil).Apply(2, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: broker}},
		{Kind: &pb.Record_BrokerFencing{BrokerFencing: state}},
		{Kind: &pb.Record_TopicCreated{TopicCreated: topic}},
	}})
	return img
}
