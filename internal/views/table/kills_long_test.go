//go:build integration

package table

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// killsPerSeed is the number of processes that end in a history of TestKillHistories.
const killsPerSeed = 50

// TestKillHistories ends processes at random calls to the bucket: before the call, after it, or
// while it is under way. Meanwhile leaders change. Every version of the table must have each
// committed record below its offsets exactly once, and the last one all records.
func TestKillHistories(t *testing.T) {
	var ends [endings]int
	for seed := range testkit.Seeds(t, 2, 1) {
		bubble(t, func(t *testing.T) {
			h := &history{rng: rand.New(rand.NewPCG(seed, 1)), bucket: buckettest.NewMem(clock.System{}, seed)}
			h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "1000"})
			k := &killer{history: h, running: map[kafka.BrokerID]*mortal{}, ends: &ends}
			h.view = k.open
			for id := range kafka.BrokerID(3) {
				h.start(id + 1)
			}
			for range killsPerSeed {
				k.end()
			}
			k.settle(t)
			if t.Failed() {
				t.Logf("seed %d", seed)
			}
		})
	}
	t.Logf("processes ended at a call that had no effect: %d, an effect: %d, a late effect: %d, or were suspended there: %d", ends[unsent], ends[unheard], ends[underWay], ends[suspended])
	if !testing.Short() && min(ends[unsent], ends[unheard], ends[underWay], ends[suspended]) == 0 {
		t.Error("some kinds of ends are missing")
	}
}

// killer ends processes of a history.
type killer struct {
	*history
	running map[kafka.BrokerID]*mortal
	late    sync.WaitGroup
	ends    *[endings]int
}

func (k *killer) open(id kafka.BrokerID) bucket.Bucket {
	k.running[id] = newMortal(k.bucket, &k.late)
	return k.running[id]
}

// end ends the process of a node at one of its next calls, or a little later if it makes none, and
// starts another one.
func (k *killer) end() {
	k.produceSome()
	id := kafka.BrokerID(1 + k.rng.IntN(3))
	if k.rng.IntN(2) == 0 { // the coordinator has most to lose
		id = k.meta.Image().Partition(kafka.TopicPartition{Topic: topicID}).Leader
	}
	at, how, pause := draw(k.rng)
	k.running[id].doom(at, how, pause)
	for waits := 0; waits < 20; waits++ {
		select {
		case <-k.running[id].end:
			k.ends[how]++
			waits = 20
		case <-time.After(time.Second):
			k.produceSome()
		}
	}
	for p := range int32(3) {
		if k.rng.IntN(3) == 0 {
			k.lead(p, kafka.BrokerID(1+k.rng.IntN(3)))
		}
	}
	if how == suspended {
		time.Sleep(pause + time.Duration(k.rng.Int64N(int64(3*time.Second))))
	}
	k.kill(id)
	k.produceSome()
	time.Sleep(time.Duration(k.rng.Int64N(int64(3 * time.Second))))
	k.start(id)
}

// settle lets the nodes finish the table, and checks it. The last commit is followed by the end of
// the process that made it.
func (k *killer) settle(t *testing.T) {
	k.late.Wait()
	last := k.meta.Image().Partition(kafka.TopicPartition{Topic: topicID}).Leader
	k.running[last].doom("hint", unsent, 0)
	time.Sleep(time.Minute)
	k.kill(last)
	k.start(last)
	time.Sleep(2 * time.Minute)
	for id := range kafka.BrokerID(3) {
		k.kill(id + 1)
	}
	k.check(t)
	ctx := testkit.Context(t, time.Hour)
	dir := k.directory()
	table, err := iceberg.Load(ctx, k.bucket, dir)
	if err != nil {
		t.Fatal(err)
	}
	if hint, err := bucket.ReadAll(ctx, k.bucket, dir+"/metadata/version-hint.text", 32); string(hint) != strconv.Itoa(table.Version) {
		t.Errorf("engines without a catalog read version %s of %d (%v)", hint, table.Version, err)
	}
}
