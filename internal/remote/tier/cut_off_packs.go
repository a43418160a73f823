package tier

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/recall"
	"chronik/internal/storage/log"
)

// This file reads a partition's log from before an election out of the packs.

// These limits shrink with the node's memory limit.
const (
	// searchedAtOnce is the number of partitions for which the packs' indexes are read together.
	// After the loss of a node, one search for each would take hours.
	searchedAtOnce = 256
	packedRunBytes = 16 << 20 // the size of a new object, which is put together in memory
)

// purpose says for what a partition's entries in packs are wanted; see cutOff.
type purpose struct {
	election kafka.LeaderEpoch
	ended    kafka.TopicID
}

// searched is the result of a search of the packs for one partition.
type searched struct {
	purpose
	entries []packEntry
}

// entriesBefore returns the entries in packs that a partition's leaders wrote before an election.
func (m *Manager) entriesBefore(ctx context.Context, id kafka.TopicPartition, s purpose) ([]packEntry, error) {
	if err := m.searching.Acquire(ctx); err != nil {
		return nil, err
	}
	defer m.searching.Release()
	if m.searched[id].purpose != s {
		wanted, most := map[kafka.TopicPartition]searched{}, m.o.Config.Load().Memory.Count(searchedAtOnce, 8)
		for other, next := range m.nextSearches(id) {
			wanted[other] = searched{purpose: next}
			if len(wanted) >= most {
				break
			}
		}
		wanted[id] = searched{purpose: s}
		if err := m.search(ctx, wanted); err != nil {
			return nil, err
		}
		m.searched = wanted
	}
	defer delete(m.searched, id)
	return m.searched[id].entries, nil
}

// nextSearches yields the searches that this node will need after that for a partition.
func (m *Manager) nextSearches(first kafka.TopicPartition) iter.Seq2[kafka.TopicPartition, purpose] {
	img := m.o.Metadata.Image()
	return func(yield func(kafka.TopicPartition, purpose) bool) {
		for p := range m.o.Partitions {
			_, _, led := p.Leader()
			if led && m.AwaitsCutOff(p.ID()) && !yield(p.ID(), purpose{election: unsettledLoss(img, p.ID())}) {
				return
			}
		}
		own := img.Partition(first)
		for _, id := range m.endingOrder(img) {
			entry := img.EndingBackup(id)
			if entry == nil || own == nil || img.Partition(id).Leader != own.Leader {
				continue
			}
			if !yield(id, purpose{election: endedBefore(img, id), ended: entry.ID}) {
				return
			}
		}
	}
}

// endingOrder returns the partitions in the order in which they come to keepEnded; some are listed
// twice. In another order, most would miss the last search, and read all packs' indexes again.
func (m *Manager) endingOrder(img *metadata.Image) []kafka.TopicPartition {
	all := m.passOrder()
	for d := range img.DroppedTiers() {
		all = append(all, img.Unkept(d)...)
	}
	return all
}

// passOrder returns the partitions whose passes are running, and then those in the queue.
func (m *Manager) passOrder() (all []kafka.TopicPartition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	waits := map[*task]bool{}
	for _, t := range m.mu.queue {
		waits[t] = true
	}
	for id, t := range m.mu.tasks {
		if t.queued && !waits[t] {
			all = append(all, id)
		}
	}
	for _, t := range m.mu.queue {
		all = append(all, t.p.ID())
	}
	return all
}

// search adds what the packs have from before each partition's election.
func (m *Manager) search(ctx context.Context, wanted map[kafka.TopicPartition]searched) error {
	skips := func(id kafka.TopicPartition, epoch kafka.LeaderEpoch) bool {
		age := wanted[id].election - epoch
		return age <= 0 || age >= metadata.PromotedEpochs // epochs from before `chronik tier claim` may repeat
	}
	packed := history.Packs{}
	err := m.eachPack(ctx, func(key string, pack *format.Pack) {
		pack.Ends = slices.DeleteFunc(pack.Ends, func(e format.PackEnd) bool {
			return skips(e.Partition, e.LeaderEpoch)
		})
		pack.Entries = slices.DeleteFunc(pack.Entries, func(e format.PackEntry) bool {
			return skips(e.Partition, e.LeaderEpoch)
		})
		packed.Add(pack, nil)
		for _, e := range pack.Entries {
			s := wanted[e.Partition]
			s.entries = append(s.entries, packEntry{key: key, PackEntry: e})
			wanted[e.Partition] = s
		}
	})
	img := m.o.Metadata.Image()
	for id, s := range wanted {
		facts := history.Facts{Packed: packed[id]}
		if img.Partition(id) != nil {
			facts.Elections = history.ElectionsOf(img, id)
			facts.Loss = facts.Kept // only earlier elections count
		}
		plan := history.Choose(facts)
		for i := range s.entries {
			e := &s.entries[i]
			e.until = min(e.End, plan.Limit(history.Writer{Cluster: img.ClusterID(), Epoch: e.LeaderEpoch}))
		}
	}
	return err
}

// firstPacked returns the first offset from one on that an entry has; from if there is none.
func firstPacked(entries []packEntry, from kafka.Offset) kafka.Offset {
	later := lists.Filter(entries, func(e packEntry) bool { return e.until > max(from, e.Start) })
	if len(later) == 0 {
		return from
	}
	return max(from, slices.MinFunc(later, func(a, b packEntry) int { return cmp.Compare(a.Start, b.Start) }).Start)
}

// packedPart is the part of an entry from one offset up to another.
type packedPart struct {
	entry    packEntry
	from, to kafka.Offset
}

// continuation returns the parts that continue a log from an offset on without a gap.
func continuation(entries []packEntry, from kafka.Offset) (parts []packedPart) {
	slices.SortFunc(entries, func(a, b packEntry) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.key, b.key))
	})
	for _, e := range entries {
		if e.Start <= from && from < e.until {
			parts = append(parts, packedPart{entry: e, from: from, to: e.until})
			from = e.until
		}
	}
	return parts
}

// packedLog is the part of a log that is only in packs.
type packedLog struct {
	m     *Manager
	start kafka.Offset
	parts []packedPart
	last  kafka.EpochOffset // the end of the log, with the epoch of its last record
}

// readEnd sets l.last. before is the epoch of the record before l.start.
func (l *packedLog) readEnd(ctx context.Context, before kafka.LeaderEpoch) error {
	l.last = kafka.EpochOffset{Epoch: before, Offset: l.start}
	for _, part := range slices.Backward(l.parts) {
		batches, _, err := l.read(ctx, part)
		if err != nil {
			return err
		}
		if n := len(batches); n > 0 && batches[n-1].LeaderEpoch() >= before {
			l.last = kafka.EpochOffset{Epoch: batches[n-1].LeaderEpoch(), Offset: batches[n-1].NextOffset()}
			break
		}
	}
	return nil
}

// read returns the batches of a part. intact is false if they are lost or damaged.
func (l *packedLog) read(ctx context.Context, part packedPart) (batches []record.Batch, intact bool, err error) {
	e := part.entry
	content := make([]byte, e.Length)
	_, err = l.m.o.Bucket.ReadAt(ctx, e.key, content, e.Position)
	if err = cmp.Or(err, e.Check(content)); err != nil {
		return nil, false, recall.UnlessLost(ctx, err)
	}
	for b, err := range record.Batches(content) {
		if err != nil {
			return nil, false, err
		}
		if b.NextOffset() > part.from && b.NextOffset() <= part.to {
			batches = append(batches, b)
		}
	}
	return batches, true, nil
}

// aborted returns the aborted transactions. Each is taken to begin after its producer's previous
// marker, which includes no other records.
func (l *packedLog) aborted() (all []log.AbortedTransaction) {
	begins := map[kafka.ProducerID]kafka.Offset{}
	for _, part := range l.parts {
		for _, m := range part.entry.Markers {
			if m.Offset < part.from || m.Offset >= part.to {
				continue
			}
			if !m.Commit {
				first := max(l.start, begins[m.ProducerID])
				all = append(all, log.AbortedTransaction{ProducerID: m.ProducerID, FirstOffset: first, LastOffset: m.Offset})
			}
			begins[m.ProducerID] = m.Offset + 1
		}
	}
	return all
}

// packedRun is the format.Source of an object with records from packs.
type packedRun struct {
	batchRun
	start kafka.Offset
	bytes int64
}

func (r *packedRun) end() kafka.Offset { return r.batches[len(r.batches)-1].NextOffset() }

func (r *packedRun) add(b record.Batch) {
	if n := len(r.Epochs); n == 0 {
		r.Epochs = format.Epochs{{Epoch: b.LeaderEpoch(), Offset: r.start}}
	} else if b.LeaderEpoch() > r.Epochs[n-1].Epoch {
		r.Epochs = append(r.Epochs, kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: b.BaseOffset()})
	}
	r.batches = append(r.batches, b)
	r.bytes += int64(len(b))
}

// runs yields the log in parts. It ends before a damaged entry, and before records that an earlier
// election has cut off. epoch is that of the record before l.start.
func (l *packedLog) runs(ctx context.Context, epoch kafka.LeaderEpoch) iter.Seq2[*packedRun, error] {
	return func(yield func(*packedRun, error) bool) {
		aborted, most := l.aborted(), l.m.o.Config.Load().Memory.Scale(packedRunBytes)
		begin := func(start kafka.Offset) *packedRun {
			later := lists.Filter(aborted, func(t log.AbortedTransaction) bool { return t.LastOffset >= start })
			return &packedRun{batchRun: batchRun{aborted: later}, start: start}
		}
		run := begin(l.start)
		for _, part := range l.parts {
			batches, intact, err := l.read(ctx, part)
			if err != nil {
				yield(nil, err)
				return
			}
			if !intact {
				l.m.log.Error("cannot keep all records that an election has cut off, because a pack is lost or damaged",
					"object", part.entry.key, "from", int64(part.from))
			}
			if !intact || len(batches) > 0 && batches[0].LeaderEpoch() < epoch {
				break
			}
			for _, b := range batches {
				run.add(b)
				epoch = b.LeaderEpoch()
			}
			if run.bytes >= most {
				if !yield(run, nil) {
					return
				}
				run = begin(run.end())
			}
		}
		if len(run.batches) > 0 {
			yield(run, nil)
		}
	}
}
