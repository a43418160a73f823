//go:build integration

package cluster

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// This build opens data directories of each release, killed or stopped cleanly, with all their
// contents.
func TestReleasedDirectories(t *testing.T) {
	t.Parallel()
	t.Run(node.Released, func(t *testing.T) { openDirectoriesOf(t, firstRelease) })
	t.Run(node.Last, func(t *testing.T) { openDirectoriesOf(t, lastRelease) })
}

func TestDirectoriesOfOlderReleases(t *testing.T) {
	t.Parallel()
	eachOlderEra(t, openDirectoriesOf)
}

func openDirectoriesOf(t *testing.T, e era) {
	released, today := node.Release(t, e.commit), node.Binary(t)
	settings := []string{"log.retention.ms=1000", "log.retention.check.interval.ms=200", "log.cleaner.backoff.ms=100", "checkpoint.bytes=1048576"}
	for name, end := range map[string]func(*node.Cluster) error{
		"killed":  func(c *node.Cluster) error { c.Kill(); return nil },
		"stopped": func(c *node.Cluster) error { return c.Stop() },
	} {
		for _, nodes := range e.sizes() {
			t.Run(fmt.Sprintf("%d %s", nodes, name), func(t *testing.T) {
				c := node.NewCluster(t, nodes, settings...)
				explain(t, c)
				e.start(t, c)
				w := write(t, c, int16(nodes))
				if err := end(c); err != nil {
					t.Fatal(err)
				}
				startWith(c, today)
				wantLevel(t, c.Member(1), e.upgradedLevel())
				w.check(t, c)
				w.more(t) // the producer continues with its ID and sequence numbers
				w.check(t, c)
				if err := c.Stop(); err != nil {
					t.Fatal(err)
				}
				for _, m := range c.Members {
					if out, err := exec.Command(today, "log", "verify", m.Dir).CombinedOutput(); err != nil {
						t.Errorf("log verify of node %d: %v\n%s", m.ID, err, out)
					}
				}
				if nodes > 1 {
					return
				}
				if e.reachesFloor() { // it can go back until the operator raises its level
					startWith(c, released)
					w.check(t, c)
					if err := c.Stop(); err != nil {
						t.Fatal(err)
					}
				}
				startWith(c, today)
				if out, err := clusterCommand(t, c, "upgrade"); err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
				if err := c.Stop(); err != nil {
					t.Fatal(err)
				}
				// From then on, the released build refuses the directory and does not change it.
				c.Member(1).Bin = released
				c.Member(1).Launch()
				if code, err := c.Member(1).Wait(testkit.Context(t, time.Minute)); err != nil || code == 0 {
					t.Errorf("released build: exit code %d, %v", code, err)
				}
				startWith(c, today)
				w.check(t, c)
			})
		}
	}
}

// written contains the data written to a cluster, in topics of all kinds.
type written struct {
	producer *kgo.Client
	records  map[string]map[[2]int64]string // topic -> partition and offset -> value
	table    map[string]*kgo.Record
	turn     int
}

func write(t *testing.T, c *node.Cluster, replicas int16) *written {
	t.Helper()
	w := &written{records: map[string]map[[2]int64]string{}, table: map[string]*kgo.Record{}}
	w.producer = client(t, c.Bootstrap(), kgo.ProducerBatchCompression(kgo.ZstdCompression(), kgo.NoCompression()), kgo.ProducerLinger(0))
	admin := kadm.NewClient(w.producer)
	ctx := testkit.Context(t, time.Minute)
	set := func(v string) *string { return &v }
	for topic, config := range map[string]map[string]*string{
		"again": nil,
		"kept":  {"retention.ms": set("-1"), "segment.ms": set("100")},
		"table": {"cleanup.policy": set("compact"), "segment.ms": set("100"), "min.cleanable.dirty.ratio": set("0.01"), "max.compaction.lag.ms": set("100"), "delete.retention.ms": set("100")},
	} {
		partitions := int32(2)
		if topic == "table" {
			partitions = 1
		}
		if res, err := admin.CreateTopic(ctx, partitions, replicas, config, topic); err != nil || res.Err != nil {
			t.Fatal(topic, err, res.Err)
		}
	}
	// A topic that was deleted and recreated with one partition more.
	if res, err := admin.DeleteTopics(ctx, "again"); err != nil || res.Error() != nil {
		t.Fatal(err, res.Error())
	}
	if res, err := admin.CreateTopic(ctx, 2, replicas, map[string]*string{"retention.ms": set("-1")}, "again"); err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
	if res, err := admin.UpdatePartitions(ctx, 3, "again"); err != nil || res.Error() != nil {
		t.Fatal(err, res.Error())
	}
	for _, seed := range w.producer.SeedBrokers() { // the producer fails if it asks a node that is behind
		testkit.Eventually(t, "each node knows the third partition", func() bool {
			resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, seed)
			return err == nil && slices.ContainsFunc(resp.Topics, func(topic kmsg.MetadataResponseTopic) bool {
				return len(topic.Partitions) == 3
			})
		})
	}
	if _, err := admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "message.max.bytes", Value: set("2000000")}}); err != nil {
		t.Fatal(err)
	}
	for range 5 {
		w.more(t)
		time.Sleep(110 * time.Millisecond) // start another segment
	}
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: "kept", Partition: 1, At: 7, LeaderEpoch: -1, Metadata: "seven"})
	if err := admin.CommitAllOffsets(ctx, "settled", offsets); err != nil {
		t.Fatal(err)
	}
	time.Sleep(500 * time.Millisecond) // let it compact and delete
	return w
}

// more produces to every topic, with timestamps that retention.ms=1000 would delete.
func (w *written) more(t *testing.T) {
	t.Helper()
	w.turn++
	var records []*kgo.Record
	for i := range 60 {
		old := time.Now().Add(-time.Hour)
		records = append(records,
			&kgo.Record{Topic: "kept", Partition: int32(i % 2), Timestamp: old, Value: fmt.Appendf(nil, "kept %d.%d", w.turn, i)},
			&kgo.Record{Topic: "again", Partition: int32(i % 3), Timestamp: old, Value: fmt.Appendf(nil, "again %d.%d", w.turn, i), Headers: []kgo.RecordHeader{{Key: "h"}}})
		keyed := &kgo.Record{Topic: "table", Key: fmt.Appendf(nil, "key %d", i%7), Value: fmt.Appendf(nil, "value %d.%d", w.turn, i)}
		if i%7 == 3 && w.turn%2 == 0 {
			keyed.Value = nil
		}
		records = append(records, keyed)
	}
	for _, r := range w.producer.ProduceSync(testkit.Context(t, time.Minute), records...) {
		switch {
		case r.Err != nil:
			t.Fatal(r.Err)
		case r.Record.Topic == "table":
			if last := w.table[string(r.Record.Key)]; last == nil || last.Offset < r.Record.Offset {
				w.table[string(r.Record.Key)] = r.Record
			}
		default:
			of := w.records[r.Record.Topic]
			if of == nil {
				of = map[[2]int64]string{}
				w.records[r.Record.Topic] = of
			}
			at := [2]int64{int64(r.Record.Partition), r.Record.Offset}
			if of[at] != "" {
				t.Fatalf("%s/%d: offset %d was assigned twice", r.Record.Topic, r.Record.Partition, r.Record.Offset)
			}
			of[at] = string(r.Record.Value)
		}
	}
}

func (w *written) check(t *testing.T, c *node.Cluster) {
	t.Helper()
	for topic, want := range w.records {
		got := map[[2]int64]string{}
		for _, r := range consume(t, c.Bootstrap(), topic, len(want)) {
			got[[2]int64{int64(r.Partition), r.Offset}] = string(r.Value)
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: %d records differ from the %d acknowledged ones", topic, len(got), len(want))
		}
	}
	last := map[string]*kgo.Record{}
	for _, r := range consumeAll(t, c, "table") {
		last[string(r.Key)] = r
	}
	if have, want := values(last), values(w.table); !maps.Equal(have, want) {
		t.Errorf("compacted topic: got %v, want %v", have, want)
	}
	admin := kadm.NewClient(client(t, c.Bootstrap()))
	c.Eventually("committed offset exists", func(ctx context.Context) error {
		offsets, err := admin.FetchOffsets(ctx, "settled")
		if at, ok := offsets.Lookup("kept", 1); err != nil || !ok || at.At != 7 || at.Metadata != "seven" {
			return fmt.Errorf("%+v, %v, %w", at, ok, err)
		}
		return nil
	})
	configs, err := admin.DescribeBrokerConfigs(testkit.Context(t, time.Minute), 1)
	if err != nil {
		t.Fatal(err)
	}
	resource, err := configs.On("1", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range resource.Configs {
		if k.Key == "message.max.bytes" && k.MaybeValue() != "2000000" {
			t.Errorf("message.max.bytes is %s", k.MaybeValue())
		}
	}
}
