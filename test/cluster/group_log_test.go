//go:build integration

package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/sim/grouplog"
	"chronik/internal/testing/testkit"
)

// readLog reads and checks the group's uncompacted log: each partition has one owner, only owners
// commit, offsets do not go back, and members start at the committed offset (invariants 15 to 17).
func (g *clientGroup) readLog() *grouplog.Log {
	g.t.Helper()
	const offsets = "__consumer_offsets"
	log := grouplog.New(func(group string) bool { return group == g.name }, g.t.Errorf)
	committed := map[int32]map[int64]bool{}
	for p := range int32(groupPartitions) {
		committed[p] = map[int64]bool{0: true}
	}
	for _, r := range g.partitionOf(offsets) {
		c := log.Record(r.Offset, r.Key, r.Value)
		if c == nil {
			continue
		}
		c.Metadata = strings.TrimRight(c.Metadata, "\x00") // librdkafka's Python binding sends a trailing NUL
		if c.Offset < c.Before {
			g.t.Errorf("invariant 15: record %d commits offset %d of partition %d after %d", c.At, c.Offset, c.Partition, c.Before)
		}
		if !owns(c) {
			g.t.Errorf("invariant 15: record %d commits offset %d of partition %d for %s, which does not own it: %s", c.At, c.Offset, c.Partition, c.Metadata, describe(c.State))
		}
		committed[c.Partition][c.Offset] = true
	}
	if log.Groups[g.name] == nil {
		g.t.Fatalf("group %s is not in %s", g.name, offsets)
	}
	for _, m := range g.members {
		m.mu.Lock()
		before := map[int32]int64{} // kafka-python keeps its position if it gets the same partition again
		for _, s := range m.spells {
			if s.first >= 0 && !committed[s.partition][s.first] && before[s.partition] != s.first {
				g.t.Errorf("invariant 17: %s started at offset %d of partition %d, which was not committed", m.name, s.first, s.partition)
			}
			if s.next >= 0 {
				before[s.partition] = s.next
			}
		}
		m.mu.Unlock()
	}
	if g.t.Failed() {
		g.t.FailNow()
	}
	return log
}

// owns reports whether the member in a commit's metadata owns the partition according to the log.
func owns(c *grouplog.Commit) bool {
	for _, m := range c.State.Members {
		if m.ClientID == c.Metadata && slices.Contains(m.Partitions, c.Partition) {
			return true
		}
	}
	for id, a := range c.State.Owned {
		if c.State.Clients[id] == c.Metadata && slices.Contains(a.Partitions, c.Partition) {
			return true
		}
	}
	return false
}

func describe(g *grouplog.Group) string {
	var all []string
	for _, m := range g.Members {
		all = append(all, fmt.Sprintf("%s owns %v in generation %d", m.ClientID, m.Partitions, g.Generation))
	}
	for id, a := range g.Owned {
		all = append(all, fmt.Sprintf("%s (%s) is %v", g.Clients[id], id, a))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// partitionOf reads the group's partition of an offsets topic.
func (g *clientGroup) partitionOf(topic string) []*kgo.Record {
	g.t.Helper()
	var meta map[int32]kgo.Offset
	g.cluster.Eventually("offsets topic exists", func(ctx context.Context) error {
		found, err := g.cluster.Alive()[0].Metadata(ctx, topic)
		if err != nil {
			return err
		}
		meta = map[int32]kgo.Offset{partitionFor(g.name, len(found.Topics[topic].Partitions)): kgo.NewOffset().At(0)}
		return found.Topics[topic].Err
	})
	c := client(g.t, g.cluster.Bootstrap(), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: meta}))
	defer c.Close()
	ctx := testkit.Context(g.t, time.Minute)
	var all []*kgo.Record
	for {
		fetches := c.PollFetches(ctx)
		if ctx.Err() != nil {
			g.t.Fatalf("%s: end not reached after %d records: %v", topic, len(all), fetches.Err())
		}
		end := int64(-1)
		fetches.EachPartition(func(p kgo.FetchTopicPartition) { end = max(end, p.HighWatermark) })
		fetches.EachRecord(func(r *kgo.Record) { all = append(all, r) })
		if len(all) > 0 && all[len(all)-1].Offset+1 >= end && end >= 0 {
			return all
		}
	}
}

// partitionFor is Kafka's function: the absolute value of Java's hash code of the name (ASCII
// only).
func partitionFor(group string, partitions int) int32 {
	var h int32
	for _, b := range []byte(group) {
		h = 31*h + int32(b)
	}
	if h < 0 {
		h = -h
	}
	return h % int32(max(1, partitions))
}
