package httpapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

const (
	// transactionOld is the age at which an open transaction is reported even though the group has
	// not committed all records before the transaction: members may already have read those
	// records.
	transactionOld = 5 * time.Second
	// waitsMax limits the sentences about transactions, and the partitions in each sentence.
	waitsMax = 10
)

// readPartition is a partition that a group reads.
type readPartition struct {
	id   kafka.TopicPartition
	name string
	next kafka.Offset // NoOffset without a committed offset
}

// partitionsOf returns the partitions with committed offsets, and the partitions of assigned
// topics.
func partitionsOf(img *metadata.Image, v *group.View, offsets []api.GroupOffset) (all []readPartition) {
	listed := map[kafka.TopicPartition]bool{}
	add := func(t *metadata.Topic, partition int32, next kafka.Offset) {
		if id := t.TopicPartition(partition); !listed[id] {
			listed[id] = true
			all = append(all, readPartition{id, fmt.Sprintf("%s/%d", t.Name, partition), next})
		}
	}
	for _, o := range offsets {
		if t := img.Topic(o.Topic); t != nil && o.Offset >= 0 {
			if o.Queue != nil {
				o.Offset = o.Queue.Next
			}
			add(t, o.Partition, max(o.Offset, o.Start))
		}
	}
	assigned := map[string]int{}
	for _, m := range v.Members {
		maps.Copy(assigned, m.Assigned)
	}
	for _, name := range slices.Sorted(maps.Keys(assigned)) {
		if t := img.Topic(name); t != nil {
			for p := range int32(t.Partitions.Len()) {
				add(t, p, kafka.NoOffset)
			}
		}
	}
	return all
}

// transactionWaits returns sentences about the open transactions that keep members from reading.
func (c *Components) transactionWaits(
	ctx context.Context, v *group.View, offsets []api.GroupOffset, visible func(id string) bool,
) (waits []string) {
	img := c.Metadata.Image()
	offsetsTopic := img.Topic(kafka.OffsetsTopic)
	if offsetsTopic == nil || img.Topic(kafka.TransactionStateTopic) == nil {
		return nil
	}
	read := partitionsOf(img, v, offsets)
	var ids []kafka.TopicPartition
	for _, p := range read {
		ids = append(ids, p.id)
	}
	own := offsetsTopic.TopicPartition(coordinator.PartitionFor(v.Group, offsetsTopic.Partitions.Len()))
	open := c.Bounds.OpenTransactions(ctx, append(ids, own))
	open.Oldest = slices.DeleteFunc(open.Oldest, func(o bounds.Oldest) bool { return o.Partition == len(read) })
	named := map[kafka.ProducerID]bounds.Named{}
	for _, n := range open.Named {
		named[n.Producer] = n
	}
	say := func(effect string, places map[kafka.ProducerID][]string) {
		for _, producer := range slices.Sorted(maps.Keys(places)) {
			waits = append(waits, transactionWait(producer, named, visible, fmt.Sprintf(effect, human.List(places[producer], waitsMax)), c.Now()))
		}
	}
	say("it commits offsets of %s, which a member does not start to read before", v.Pending)
	say("read_committed members stop in %s", c.stops(ctx, read, open.Oldest, named))
	if more := len(waits) - waitsMax; more > 0 {
		waits = append(waits[:waitsMax], fmt.Sprintf("the end of %d more transactions", more))
	}
	return waits
}

// stops returns the offsets at which open transactions block the group, by the producer of the
// transaction.
func (c *Components) stops(
	ctx context.Context, read []readPartition, open []bounds.Oldest, named map[kafka.ProducerID]bounds.Named,
) map[kafka.ProducerID][]string {
	before := make([]bounds.Span, len(open))
	for i, o := range open {
		if p := read[o.Partition]; p.next != kafka.NoOffset {
			before[i] = bounds.Span{ID: p.id, From: p.next, To: o.First}
		}
	}
	skipped := c.Bounds.Skipped(ctx, before)
	places := map[kafka.ProducerID][]string{}
	for i, o := range open {
		unread := int64(before[i].To-before[i].From) - skipped[before[i]] // negative for a group that reads uncommitted records
		if unread == 0 || unread > 0 && c.Now().Sub(time.UnixMilli(named[o.Producer].Started)) >= transactionOld {
			places[o.Producer] = append(places[o.Producer], fmt.Sprintf("%s at offset %d", read[o.Partition].name, o.First))
		}
	}
	return places
}

func transactionWait(
	producer kafka.ProducerID, named map[kafka.ProducerID]bounds.Named, visible func(id string) bool, effect string, now time.Time,
) string {
	n, ok := named[producer]
	if !ok || !visible(n.ID) {
		return fmt.Sprintf("the end of an open transaction of producer %d: %s; "+
			"`chronik txn list` shows its transactional ID, or `chronik txn find-hanging` that it has none",
			producer, effect)
	}
	age := max(0, now.Sub(time.UnixMilli(n.Started))).Round(time.Second)
	return fmt.Sprintf("the end of the transaction of %q, open for %v of at most %v: %s; if its producer is gone, `chronik txn abort` with this ID ends it",
		n.ID, age, time.Duration(n.Timeout)*time.Millisecond, effect)
}
