package tier

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// runQuiet runs a test with a tiered partition that has 20 small objects, and no records on disk.
func runQuiet(t *testing.T, seed uint64, level compat.Level, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorldOf(t, seed, 1<<30)
		defer w.close()
		w.register()
		w.controller.Apply(&pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(level)}}})
		w.refresh()
		w.addObjects(20)
		test(w)
	})
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) addObjects(n int) {
	for range n {
		w.produce(1, 0)
		_, err := w.leader().Seal()
		w.must(err)
	}
	time.Sleep(time.Minute)
	w.deleteLocally()
}

// skipDay lets a day pass without the cost of idle managers, and makes the leader's merge due.
func (w *world) skipDay() {
	for _, n := range w.nodes {
		n.stop()
	}
	time.Sleep(mergeInterval)
	for _, n := range w.nodes {
		n.start()
	}
	m := w.leader().manager
	for due := false; !due; {
		time.Sleep(time.Second)
		m.mu.Lock()
		if t := m.mu.tasks[w.id]; t != nil && !t.queued {
			t.mergeDay = 1
			due = true
		}
		m.mu.Unlock()
	}
}

func (w *world) wantObjects(n int32) {
	w.t.Helper()
	if tier := w.tier(); tier.Objects != n || tier.End != w.CommittedEnd() {
		w.t.Fatalf("%s; want %d objects", tier, n)
	}
	w.wantRestorable(w.tier())
}

func TestSmallObjectsAreMergedDaily(t *testing.T) {
	runQuiet(t, 1, compat.Floor, func(w *world) {
		before := w.tier()
		w.backup.Store(w.controller.Image())
		time.Sleep(mergeInterval - 2*time.Minute)
		w.wantObjects(20)
		time.Sleep(mergeInterval + time.Hour)
		w.wantObjects(2)
		w.wantRestorable(before)
		w.backup.Store(nil)
		time.Sleep(time.Minute)
		w.wantRecords(0, 20)
	})
}

// A year of hourly uploads.
func TestSmallRuns(t *testing.T) {
	const hours = 52 * 7 * 24
	hour := time.Hour.Milliseconds()
	for _, c := range []struct {
		retention, bytes int64
		length           int
	}{{-1, 100, 168}, {8 * 24 * hour, 100, 24}, {24 * hour, 100, 0}, {-1, 1 << 20, 8}, {-1, 2 << 20, 0}} {
		var objects []format.Object
		for i := range kafka.Offset(hours) {
			objects = append(objects, format.Object{Start: i, End: i + 1, Bytes: c.bytes, MaxTimestamp: int64(i) * hour})
		}
		topic := config.Default().Topic
		topic.RetentionMillis = c.retention
		runs := smallRuns(objects, &topic)
		if c.length == 0 && runs != nil || c.length > 0 && len(runs) != hours/c.length {
			t.Errorf("%+v: %d runs", c, len(runs))
		}
	}
}

func TestMergeSparesForks(t *testing.T) {
	runQuiet(t, 1, compat.Floor, func(w *world) {
		prepare := func(name string) (create func() bool) {
			id := kafka.TopicID{name[0]}
			tiers, _, err := w.leader().manager.Fork(w.t.Context(), Fork{Source: w.controller.Image().TopicByID(w.id.Topic), Name: name, ID: id,
				Before: math.MaxInt64, Upload: func(context.Context, kafka.TopicPartition) error { return nil }})
			w.must(err)
			return func() bool {
				topic := metadata.CreateTopic{Name: name, ID: id, Partitions: 1, ReplicationFactor: 1, Tiers: tiers, ForkOf: w.id.Topic}
				err := w.controller.Execute(decide.CreateTopics{Topics: []metadata.CreateTopic{topic}})
				return err == nil && w.controller.Image().TopicByID(id) != nil
			}
		}
		if !prepare("early")() {
			w.t.Fatal("the fork was refused")
		}
		w.addObjects(20)
		createLate := prepare("late")
		w.skipDay()
		time.Sleep(2 * supersededAge)
		w.wantObjects(22)
		w.wantRecords(0, 40)
		if createLate() {
			w.t.Error("a fork of replaced objects was created")
		}
	})
}

// Leaders crash during merges, requests fail, and commits arrive late. The current metadata and
// their backup stay readable, and in the end each record is stored once.
func TestMergeWithFaults(t *testing.T) {
	for seed := range testkit.Seeds(t, 20, 3) {
		runQuiet(t, seed, compat.Floor, func(w *world) {
			for range 5 {
				w.addObjects(mergeObjectsMin)
				w.backup.Store(w.controller.Image())
				w.skipDay()
				w.controller.setUnsure(0.6)
				rate := 0.01 * float64(w.rng.IntN(2)) // one failed request of dozens ends a merge
				w.bucket.SetFaults(buckettest.Faults{SlowDown: rate, Lost: rate, Half: rate, DelayMax: 50 * time.Millisecond})
				time.Sleep(time.Duration(9000+w.rng.IntN(8000)) * time.Millisecond)
				w.leader().restart()
				if w.rng.IntN(2) == 0 {
					w.elect(w.nodes[w.rng.IntN(nodes)])
				}
				time.Sleep(sweepSpread + time.Minute)
				w.controller.setUnsure(0)
				w.bucket.SetFaults(buckettest.Faults{})
				w.refresh()
				w.wantRestorable(w.tier())
				w.wantRestorable(w.backup.Load().TierOf(w.id))
			}
			w.backup.Store(nil)
			w.skipDay()
			time.Sleep(sweepSpread + 2*supersededAge)
			w.wantRestorable(w.tier())
			w.wantRecords(0, w.CommittedEnd())
			if w.tier().Objects > 20 {
				w.t.Errorf("seed %d: %s", seed, w.tier())
			}
		})
	}
}

// rewind gives the partition an earlier tier, and lets its leader sweep in the same epoch.
func (w *world) rewind(tier metadata.Tier) {
	w.leader().stop()
	w.controller.Apply(&pb.Record{Kind: &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: w.id.Topic[:], Tier: metadata.TierMessage(&tier)}}})
	w.refresh()
	w.leader().start()
	time.Sleep(sweepSpread + 10*time.Minute)
}

func TestSweepSparesMergeInFlight(t *testing.T) {
	runQuiet(t, 1, compat.Floor, func(w *world) {
		before := w.tier()
		w.skipDay()
		time.Sleep(time.Minute)
		merged := w.tier()
		w.rewind(before)
		w.rewind(merged)
		w.wantObjects(2)
	})
}

// A restore from an older backup finds a manifest whose objects were merged and deleted.
func TestManifestFromBeforeMergeIsRepaired(t *testing.T) {
	runQuiet(t, 1, compat.Floor, func(w *world) {
		before := w.tier()
		key := format.ManifestKey("cluster", w.id, before.Manifest)
		manifest, err := bucket.ReadAll(w.t.Context(), w.bucket, key, format.ManifestBytesMax)
		w.must(err)
		w.skipDay()
		time.Sleep(2 * supersededAge)
		w.must(bucket.Write(w.t.Context(), w.bucket, key, manifest))
		w.elect(w.nodes[1])
		w.rewind(before)
		w.wantObjects(2)
	})
}
