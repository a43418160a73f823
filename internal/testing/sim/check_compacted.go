package sim

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/store"
)

// notePartitions records the replicas of all partitions, and which partitions are compacted.
func (c *cluster) notePartitions(image *metadata.Image, cfg *config.Config) {
	for t := range image.Topics() {
		resolved, err := cfg.ResolveTopic(t.Config)
		if err != nil {
			c.fail("configuration of %s: %v", t.Name, err)
			continue
		}
		for p := range t.Partitions.All() {
			id := t.TopicPartition(p.Index).String()
			c.replicas[id] = append(c.replicas[id], p.Replicas...)
			if resolved.CleanupPolicy.Compact {
				c.compacted[id] = true
			}
			if resolved.RemoteStorage {
				c.tiered[id] = true
			}
			if t.Name == trimmedTopic {
				c.trimmedID = id
			}
		}
	}
}

// foldedReplica is a compacted partition on one disk, reduced to the last record of each key.
type foldedReplica struct {
	node int
	last map[string]foldedRecord // by key: the last record outside aborted transactions
	at   map[kafka.Offset]string // all records
	open map[kafka.ProducerID][]record.Record
}

type foldedRecord struct {
	offset  kafka.Offset
	value   string
	deleted bool
}

// of returns the last record of a key, or the zero value if the key is deleted, because its
// tombstone may have been removed.
func (r *foldedReplica) of(key string) foldedRecord {
	if last := r.last[key]; !last.deleted {
		return last
	}
	return foldedRecord{}
}

// checkFolds compares the replicas of compacted partitions on stopped nodes. Each key has the same
// last record at the same offset (invariant 18), and records at the same offset are equal and have
// the same leader epoch (invariants 2 and 5).
func (c *cluster) checkFolds() {
	replicas := map[string][]*foldedReplica{}
	for _, n := range c.nodes {
		of := map[string]*foldedReplica{}
		var codecs record.Codecs
		err := store.Batches(context.Background(), n.disk, dataDir, func(id kafka.TopicPartition, b record.Batch) error {
			name := id.String()
			if !c.compacted[name] {
				return nil
			}
			r := of[name]
			if r == nil {
				r = &foldedReplica{node: n.id, last: map[string]foldedRecord{}, at: map[kafka.Offset]string{}, open: map[kafka.ProducerID][]record.Record{}}
				of[name] = r
				replicas[name] = append(replicas[name], r)
			}
			return r.fold(&codecs, b)
		})
		if err != nil {
			c.fail("invariant 19: the disk of node %d: %v", n.id, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(replicas)) {
		for _, r := range replicas[name][1:] {
			if why := replicas[name][0].differs(r); why != "" {
				c.fail("invariant 18: partition %s: nodes %d and %d: %s", name, replicas[name][0].node, r.node, why)
			}
		}
	}
}

func (r *foldedReplica) fold(codecs *record.Codecs, b record.Batch) error {
	for one, err := range codecs.Records(b, 0) {
		if err != nil {
			return err
		}
		r.at[one.Offset] = fmt.Sprintf("epoch %d key %q value %q", b.LeaderEpoch(), one.Key, one.Value)
		switch one.Key, one.Value = bytes.Clone(one.Key), bytes.Clone(one.Value); {
		case b.Control():
			if len(one.Key) >= 4 && one.Key[3] == byte(record.ControlCommit) {
				for _, held := range r.open[b.ProducerID()] {
					r.keep(held)
				}
			}
			delete(r.open, b.ProducerID())
		case b.Transactional():
			r.open[b.ProducerID()] = append(r.open[b.ProducerID()], one)
		default:
			r.keep(one)
		}
	}
	return nil
}

func (r *foldedReplica) keep(one record.Record) {
	key := string(one.Key)
	if before, ok := r.last[key]; !ok || before.offset < one.Offset {
		r.last[key] = foldedRecord{one.Offset, string(one.Value), one.Value == nil}
	}
}

func (r *foldedReplica) differs(o *foldedReplica) string {
	for _, offset := range slices.Sorted(maps.Keys(r.at)) {
		if other, ok := o.at[offset]; ok && other != r.at[offset] {
			return fmt.Sprintf("offset %d is %s, and %s", offset, r.at[offset], other)
		}
	}
	keys := maps.Clone(r.last)
	maps.Copy(keys, o.last)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if r.of(key) != o.of(key) {
			return fmt.Sprintf("the last record of key %q is %v, and %v", key, r.of(key), o.of(key))
		}
	}
	return ""
}
