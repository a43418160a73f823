package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
)

// erasedWithin is how long deleted records may stay in the bucket of a healthy cluster.
const erasedWithin = 75 * time.Minute

// erasing is a run in which records are deleted in every way, and must then leave the bucket. Each
// topic is named after its way, and has a secret at offset 0, followed by a larger record.
type erasing struct{ undoing }

var (
	// In these topics, the second record must survive.
	partlyErased = []string{"tombstoned", "trimmed"}
	erasedTopics = append([]string{"emptied", "expired", "deleted", "tiered-emptied", "tiered-expired", "tiered-deleted"}, partlyErased...)
)

// RunErasure runs a seed in which records are deleted under faults. Within the documented time, no
// object may have their bytes, and a restore must still bring back all other records. It must be
// called in a bubble of testing/synctest.
func RunErasure(seed uint64) Report {
	e := &erasing{}
	e.rng = rand.New(rand.NewPCG(seed, 0x657261))
	p := e.backups.plan(seed)
	p.nodes = []int{3, 1}[seed%2]
	keep := time.Duration(e.rng.IntN(2)) * time.Minute
	p.set = []string{"bucket=file:///bucket", "backup.enable=true", fmt.Sprint("backup.keep.ms=", keep.Milliseconds()),
		"log.scrub.interval.ms=86400000", "log.cleaner.backoff.ms=15000", "log.retention.check.interval.ms=15000", "auto.create.topics.enable=false"}
	if e.start(e.begin(p)) && e.fill() && e.disturb(e.erase) && e.now.converge("after the deletions") && e.compact() &&
		e.awaitErased(keep+erasedWithin) && e.loseCluster() {
		e.checkRest()
	}
	return e.end()
}

func (e *erasing) send(topic, key string, value []byte) bool {
	client := e.now.client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.UnknownTopicRetries(100))
	defer client.Close()
	if err := client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Key: []byte(key), Value: value}).FirstErr(); err != nil {
		e.fail("produce to %s: %v", topic, err)
		return false
	}
	e.acked++
	return true
}

// fill creates the topics, and has their records uploaded: all in packs, and some in segments.
func (e *erasing) fill() bool {
	for _, topic := range erasedTopics {
		config := map[string]*string{metadata.RemoteStorageKey: new(fmt.Sprint(strings.HasPrefix(topic, "tiered")))}
		if topic == "tombstoned" {
			config["cleanup.policy"] = new("compact")
			config["min.compaction.lag.ms"] = new("0")
			config["max.compaction.lag.ms"] = new("5000")
		}
		if !e.try("create "+topic, func(ctx context.Context, adm *kadm.Client) error {
			_, err := adm.CreateTopic(ctx, 1, -1, config, topic)
			return err
		}) || !e.send(topic, "alice", []byte("secret of "+topic)) || !e.send(topic, "bob", make([]byte, 2000)) {
			return false
		}
	}
	if !e.awaitProtected() {
		return false
	}
	for _, topic := range erasedTopics {
		if e.now.bucket.Holding("secret of "+topic) == nil {
			e.fail("a search does not find the secret of %s before its deletion", topic)
		}
		uploads := slices.Contains(partlyErased, topic) || e.rng.IntN(2) == 0
		if uploads && !e.try("flush "+topic, func(ctx context.Context, _ *kadm.Client) error {
			n := e.now.nodes[0]
			return n.running().broker.Parts().Uploads.FlushTopic(ctx, n.image().Topic(topic))
		}) {
			return false
		}
	}
	return true
}

func (e *erasing) erase() bool {
	for mistake, way := range []string{"emptied", "expired", "deleted"} {
		for _, e.topic = range []string{way, "tiered-" + way} {
			if !e.err(mistake) {
				return false
			}
		}
	}
	return e.try("delete the first record", func(ctx context.Context, adm *kadm.Client) error {
		var first kadm.Offsets
		first.AddOffset("trimmed", 0, 1, -1)
		results, err := adm.DeleteRecords(ctx, first)
		return errors.Join(err, results.Error())
	})
}

// compact writes a tombstone, and a later record, because the active segment is never compacted.
func (e *erasing) compact() bool {
	if !e.send("tombstoned", "alice", nil) {
		return false
	}
	time.Sleep(10 * time.Second)
	return e.send("tombstoned", "carol", []byte("stays"))
}

// awaitErased searches the bucket until no object has a secret. A fault in between takes a node's
// knowledge of what it has yet to delete.
func (e *erasing) awaitErased(limit time.Duration) bool {
	deadline := time.Now().Add(limit)
	time.Sleep(between(e.rng, 0, 10*time.Minute))
	e.disturb(func() bool { return true })
	if !e.now.converge("before the erasure") {
		return false
	}
	if !within(time.Until(deadline), time.Minute, func() bool { return e.now.bucket.Holding("secret of ") == nil }) {
		for _, topic := range erasedTopics {
			if keys := e.now.bucket.Holding("secret of " + topic); keys != nil {
				e.fail("invariant 44: after %v, the deleted record of %s is in %v", limit, topic, keys)
			}
		}
		return false
	}
	return true
}

func (e *erasing) checkRest() {
	for _, topic := range partlyErased {
		start := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}})
		logs := e.now.readFrom(start, topic, 1, kgo.ReadCommitted())
		if logs != nil && (len(logs[0]) == 0 || string(logs[0][0].Key) != "bob" || logs[0][0].Offset != 1) {
			e.fail("invariant 44: the restored topic %s does not begin with its first remaining record", topic)
		}
	}
}
