package erasure

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/store"
)

// The search reads only the leaders' logs, and replicas compact at their own times. Suppose that
// order 7 names the customer at offset 10, and no longer at 20, and that only the leader has
// compacted. The search finds nothing there, but after an election, consumers would get offset 10.
// So the erasure notes how far each leader had compacted, and all replicas compact that far.

// Compacted says that a search could not see the replaced values of a partition below an offset.
type Compacted struct {
	Partition kafka.TopicPartition
	Below     kafka.Offset
	// First makes a replica compact, and wait until the others are in sync, before it erases. Once
	// a key's last tombstone is erased, no compaction would remove its older values.
	First bool
}

const compactedFormat = "%d %d %t\n"

func compactedKey(id kafka.TopicID) string { return "compacted " + id.String() }

func firstKey(id kafka.TopicID) string { return metadata.EndsKeys + id.String() }

// AddTo stores c in metadata.Erase.State.
func (c Compacted) AddTo(state map[string]string) {
	line := fmt.Sprintf(compactedFormat, c.Partition.Partition, int64(c.Below), c.First)
	key := compactedKey(c.Partition.Topic)
	if c.First {
		key = firstKey(c.Partition.Topic)
	}
	state[key] += line
}

// compactedOf returns what AddTo has stored for an erasure.
func compactedOf(e *metadata.Erasure) (all []Compacted) {
	if len(e.State) == 0 {
		return nil
	}
	topics := lists.Map(e.Topics, func(t metadata.ErasedTopic) kafka.TopicID { return t.ID })
	topics = append(lists.Without(e.Searched, topics), topics...)
	for _, id := range topics {
		for line := range strings.Lines(e.State[firstKey(id)] + e.State[compactedKey(id)]) {
			c := Compacted{Partition: kafka.TopicPartition{Topic: id}}
			if _, err := fmt.Sscanf(line, compactedFormat, &c.Partition.Partition, &c.Below, &c.First); err == nil {
				all = append(all, c)
			}
		}
	}
	return all
}

// uncompacted says why this node may have values that were compacted away before the search.
func (r *Replicas) uncompacted(img *metadata.Image, e *metadata.Erasure) (first string, notes []string) {
	for _, c := range compactedOf(e) {
		if waiting := r.catchUp(img, c); waiting != "" && first == "" {
			first = nameOf(img, e, c.Partition) + ": " + waiting
		}
		if r.staysUncompacted(c) {
			notes = metadata.WithNotes(notes, fmt.Sprintf("not searched: the older values of %s on node %d: "+
				"its cleanup.policy has changed since the search", topicName(img, e, c.Partition.Topic), r.o.Node))
		}
	}
	return first, notes
}

// staysUncompacted reports whether this node's replica may no longer compact as far as its leader
// had. Another search then reads the followers themselves.
func (r *Replicas) staysUncompacted(c Compacted) bool {
	p, err := r.o.Replicas.Partition(c.Partition)
	if err != nil || !policyEnded(p) {
		return false
	}
	l, err := p.Log()
	return err != nil || l.FirstDirty() < c.Below
}

func policyEnded(p *replica.Partition) bool {
	return !p.Config().CleanupPolicy.Compact && !p.Config().KeepsAll
}

// catchUp makes this node's replica compact as far as its leader had, and says what that waits for.
func (r *Replicas) catchUp(img *metadata.Image, c Compacted) string {
	meta := img.Partition(c.Partition)
	if meta == nil || !slices.Contains(meta.Replicas, r.o.Node) {
		return ""
	}
	p, err := r.o.Replicas.Partition(c.Partition)
	disk := r.o.Store.Partition(c.Partition)
	switch {
	case err != nil || disk == nil:
		return notOpen
	case policyEnded(p):
		return ""
	case disk.LogEnd() < c.Below && !slices.Contains(meta.ISR, r.o.Node):
		return notInSync
	}
	if waiting := compactBelow(disk, c.Below); waiting != "" || !c.First {
		return waiting
	}
	// A lagging replica may have the key's older value, and would copy the emptied tombstone.
	for _, id := range meta.Replicas {
		if !slices.Contains(meta.ISR, id) && img.Broker(id) != nil {
			return fmt.Sprintf("a key's last tombstone stays until the replica on node %d is in sync", id)
		}
	}
	return ""
}

const (
	notOpen      = "the replica is not open yet"
	notInSync    = "the replica is not in sync yet"
	leaderless   = "the partition has no leader; see chronik explain"
	notCompacted = "compaction has yet to remove older values, which the search could not see; it waits for " +
		"min.compaction.lag.ms, open transactions and queues, and needs log.cleaner.enable"
)

// compactBelow asks for a log's compaction up to an offset, and returns "" once that is done.
func compactBelow(disk *store.Partition, end kafka.Offset) string {
	l, err := disk.Log()
	if err != nil {
		return err.Error()
	}
	end = min(end, disk.LogEnd())
	if max(l.FirstDirty(), disk.LogStart()) >= end {
		return ""
	}
	disk.CompactBelow(end)
	return notCompacted
}

// findLate notes the receipts that were complete in another cluster, which has not checked this
// one. Only a standby gets more of them, so a primary looks once after its start or promotion.
func (r *Replicas) findLate(img *metadata.Image) {
	if r.lateKnown && img.Follows() == "" {
		return
	}
	r.late, r.lateKnown = nil, img.Follows() == ""
	for e := range img.Erasures() {
		if e.Complete() && e.State[metadata.CopiedErasure] != "" {
			r.late = append(r.late, e)
		}
	}
}

// erasable yields the lists without the offsets that have to wait (Compacted.First).
func (r *Replicas) erasable(img *metadata.Image) iter.Seq2[kafka.TopicPartition, erased.List] {
	held := map[kafka.TopicPartition][]erased.Range{}
	hold := func(e *metadata.Erasure) (waits bool) {
		for _, c := range compactedOf(e) {
			if c.First && r.catchUp(img, c) != "" {
				held[c.Partition] = slices.AppendSeq(held[c.Partition], e.Offsets(c.Partition).All())
				waits = true
			}
		}
		return waits
	}
	for e := range img.PendingErasures() {
		hold(e)
	}
	r.findLate(img)
	r.late = lists.Filter(r.late, hold)
	return func(yield func(kafka.TopicPartition, erased.List) bool) {
		for id, list := range img.ErasedPartitions() {
			if !yield(id, without(list, held[id])) {
				return
			}
		}
	}
}

// without returns a list that lacks the offsets of some ranges, in all leader epochs.
func without(list erased.List, held []erased.Range) erased.List {
	if len(held) == 0 {
		return list
	}
	slices.SortFunc(held, func(a, b erased.Range) int { return cmp.Compare(a.From, b.From) })
	var rest []erased.Range
	var from kafka.Offset
	for _, r := range held {
		if from < r.From {
			rest = slices.AppendSeq(rest, list.Within(from, r.From))
		}
		from = max(from, r.End)
	}
	return erased.ListOf(slices.AppendSeq(rest, list.Within(from, math.MaxInt64))...)
}
