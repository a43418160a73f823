package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// commitWait is how long a promotion waits for the in-sync replicas of a partition.
const commitWait = 30 * time.Second

// complete prepares the partitions that this node leads for a promotion, once all published records
// are appended: it ends open transactions, and waits until the in-sync replicas have everything.
func (r *reader) complete(ctx context.Context, objects []format.PackObject, all map[kafka.TopicPartition]*led) error {
	if err := r.passLosses(all); err != nil {
		return err
	}
	var markers map[kafka.Producer]bool
	for id, p := range all {
		if p.ahead || p.unchecked {
			// The log will restart at the end of the uploaded segments or be copied again, and
			// markers in those records may have ended its open transactions.
			continue
		}
		if since, waits := r.late[id]; p.behind() && r.usable(p) && !(waits && r.s.o.Clock.Now().Sub(since) > missingFor) {
			if !waits {
				r.late[id] = r.s.o.Clock.Now()
			}
			continue // more records will follow
		}
		if !r.mayComplete(p) {
			continue
		}
		if p.behind() && r.decided.states {
			r.partial[p.Topic()] = true
		}
		producers, err := p.Producers()
		if err != nil {
			continue
		}
		for _, t := range producers {
			if t.TransactionStart == kafka.NoOffset {
				continue
			}
			commit, known := r.decided.ended(t.Producer, place{p.Topic(), id.Partition})
			if !known {
				if markers == nil {
					if markers, err = r.markers(ctx, objects); err != nil {
						return err
					}
				}
				// The marker of a transaction has the next epoch of the producer (KIP-890). An
				// older client keeps its epoch across transactions, so its markers do not show
				// which transaction they end.
				commit = markers[kafka.Producer{ID: t.ID, Epoch: t.Epoch + 1}]
			}
			if err := p.endTransaction(t.Producer, commit, r.s.o.Clock.Now()); err != nil {
				return err
			}
			r.losses.note(p, p.LogEnd()-1, p.LogEnd()) // the replaced cluster may have had a record there
			r.s.o.Logger.Info("ended an open transaction of the replaced cluster", "topic", p.Topic(),
				"partition", id.Partition, "producer", t.Producer, "committed", commit)
		}
		err = p.feed().Await(ctx, p.LogEnd(), r.s.o.Clock.Now().Add(commitWait))
		switch {
		case errors.Is(err, kafka.ErrNotLeaderOrFollower), ctx.Err() != nil:
			continue
		case err != nil:
			r.s.o.Logger.Warn("not all replicas have the records of a partition", "topic", p.Topic(), "partition", id.Partition, "error", err)
		}
		p.lineage = r.lineage(p)
		p.done = true
	}
	return nil
}

// markers returns the producers that have a commit marker in some partition, so that their
// transactions are committed in the other partitions too. This applies only to markers without a
// record.Decision. If the followed cluster writes cuts (backup.Cut), it returns none, because a
// transaction is then committed only if all of its markers are published.
func (r *reader) markers(ctx context.Context, objects []format.PackObject) (map[kafka.Producer]bool, error) {
	decided := map[kafka.Producer]bool{}
	if r.decided.cut != nil || r.decided.named {
		return decided, nil
	}
	appended := func(o format.PackObject) bool {
		if r.chosen.Owner(o.Cluster) != nil { // a transaction that is open in its packs was aborted
			return false
		}
		return !r.decided.states || o.Time-clocksMax.Milliseconds() <= r.decided.least
	}
	for o, err := range r.indexes(ctx, slices.All(lists.Filter(objects, appended))) {
		if err != nil {
			return nil, err
		}
		for i := range o.index.Entries {
			for _, m := range o.index.Entries[i].Markers {
				if m.Commit {
					decided[kafka.Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch}] = true
				}
			}
		}
	}
	return decided, nil
}

// endTransaction appends a marker in the leader epoch of this node, which is above the epochs of
// the records.
func (p *led) endTransaction(producer kafka.Producer, commit bool, now time.Time) error {
	how := record.ControlAbort
	if commit {
		how = record.ControlCommit
	}
	at := p.LogEnd()
	marker := newMarker(producer, how, at, p.epoch, now.UnixMilli())
	return p.feed().Append(log.CompactedRange{From: at, Next: at + 1, Batches: marker})
}

func newMarker(producer kafka.Producer, how record.ControlType, at kafka.Offset, epoch kafka.LeaderEpoch, millis int64) record.Batch {
	marker := record.Batch(record.AppendEndTransaction(nil, producer.ID, producer.Epoch, record.EndTransaction{Type: how}, millis))
	marker.SetBaseOffset(at)
	marker.SetLeaderEpoch(epoch)
	return marker
}

// holds reports whether a log still waits for the other partitions of a transaction.
func (r *reader) holds(p *led) bool {
	h, ok := r.held[p.ID()]
	if ok && (r.final || r.decided.commits(h)) {
		delete(r.held, p.ID())
		ok = false
	}
	return ok
}

// commits reports whether a commit marker from the packs of a cluster may be appended.
func (r *reader) commits(cluster string, m record.Marker) bool {
	if earlier := r.chosen.Owner(cluster); earlier != nil {
		return earlier.Commits(m)
	}
	return r.decided.commits(m)
}

// settle returns the batches before the first commit marker whose transaction is not fully
// published, and their end. During a promotion it replaces such markers with abort markers instead.
func (r *reader) settle(p *led, cluster string, batches []byte, end kafka.Offset) ([]byte, kafka.Offset, error) {
	for rest := batches; len(rest) > 0; {
		b, next, err := record.Next(rest)
		if err != nil {
			return nil, 0, err
		}
		at := len(batches) - len(rest)
		rest = next
		m, _, err := r.decided.codecs.ReadMarker(b)
		if err != nil {
			return nil, 0, err
		}
		if !m.Commits() || r.commits(cluster, m) {
			continue
		}
		if !r.final {
			r.held[p.ID()] = m
			return batches[:at], b.BaseOffset(), nil
		}
		if !r.aborted[p.Topic()] {
			r.s.o.Logger.Warn("aborting transactions that the replaced cluster has not published completely",
				"topic", p.Topic(), "partition", p.ID().Partition, "from", int64(b.BaseOffset()), "producer", m.Producer)
		}
		r.aborted[p.Topic()] = true
		marker := newMarker(m.Producer, record.ControlAbort, b.BaseOffset(), b.LeaderEpoch(), m.Millis)
		batches = slices.Concat(batches[:at], marker, next)
		rest = batches[at+len(marker):]
	}
	return batches, end, nil
}

// abortedTopics returns the topics with committed transactions that are not published completely.
// The transaction states in the packs are read by every node, so a change of leaders does not lose
// them.
func (r *reader) abortedTopics() []string {
	return lists.Set(r.decided.abortedTopics(), slices.Collect(maps.Keys(r.aborted)))
}

// markedTopics returns NodeStatus.Marked. A log that this reader has not watched throughout may
// have got its markers earlier, unless its search has met none.
func (r *reader) markedTopics(all map[kafka.TopicPartition]*led) []string {
	marked := maps.Clone(r.aborted)
	for id, p := range all {
		if !r.losses.watched[id] && r.losses.unmarked[id] != p.LogEnd() || len(r.losses.skipped[id]) > 0 {
			marked[p.Topic()] = true
		}
	}
	return slices.Sorted(maps.Keys(marked))
}

// A promotion aborts the transactions that the followed cluster did not publish completely. But the
// commit marker of such a transaction may already be in an uploaded segment, which cannot be
// changed. The transaction then stays committed in all partitions that have its marker, and the
// result lists their topics. With cuts (backup.Cut), this happens only if cuts are lost, if
// publishing was turned off, or in the first copy of a topic, which is uploaded before any cut has
// the topic.

// learnCopied marks a topic's transactions as possibly partial if the first upload of its copy did
// not finish. The other partitions of those transactions may end earlier or later.
func (r *reader) learnCopied(img *metadata.Image, all map[kafka.TopicPartition]*led) {
	if !r.final || !r.decided.states {
		return
	}
	for id, p := range all {
		// While a partition waits for its copy to be uploaded, packs give its end as 0.
		uploading := r.decided.cut == nil || p.claim.End == 0 && img.TierOf(id).End > 0
		if topic := img.TopicByID(id.Topic); topic != nil && !topic.Tiered() && uploading && p.claim.End < p.claim.HighWatermark {
			r.partial[p.Topic()] = true
		}
	}
}

// learnTiered finds the incomplete transactions whose commit markers are in uploaded segments. It
// runs once, after the packs for the promotion are chosen.
func (r *reader) learnTiered(ctx context.Context) error {
	if !r.final || r.tiered || !r.decided.states {
		return nil
	}
	// The controller copied the last uploaded ranges to the metadata before it chose the packs, so
	// catch up with those.
	if err := r.s.o.Store.Barrier(ctx); err != nil {
		return err
	}
	img := r.s.o.Store.Image()
	from := max(r.decided.overdue(), r.decided.complete(r.decided.newest)) - clocksMax.Milliseconds()
	recent := lists.Filter(r.objects, func(o format.PackObject) bool { return o.Time >= from })
	for o, err := range r.indexes(ctx, slices.All(recent)) {
		if err != nil {
			return err
		}
		for i := range o.index.Entries {
			if err := r.learnMarkers(ctx, img, o.PackObject, &o.index.Entries[i]); err != nil {
				return err
			}
		}
	}
	r.tiered = true
	return nil
}

// learnMarkers handles the commit markers that are both in a pack's entry and in uploaded segments.
// Their transactions count as committed, even if incomplete.
func (r *reader) learnMarkers(ctx context.Context, img *metadata.Image, o format.PackObject, e *format.PackEntry) error {
	p := img.Partition(e.Partition)
	if p == nil || p.Tier.Empty() || !slices.ContainsFunc(e.Markers, func(m format.PackMarker) bool { return m.Commit && m.Offset < p.Tier.End }) {
		return nil
	}
	batches, err := r.read(ctx, o, e)
	if err != nil {
		return err
	}
	for b, err := range record.Batches(batches) {
		var m record.Marker
		if err == nil {
			m, _, err = r.decided.codecs.ReadMarker(b)
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", o.Key, err)
		}
		if m.Offset < p.Tier.End && m.Commits() && !r.commits(o.Cluster, m) {
			topic := img.TopicByID(e.Partition.Topic).Name
			r.partial[topic] = true
			if m.Decision.IsZero() {
				r.decided.force(m)
			}
		}
	}
	return nil
}

// read returns the batches of a pack's entry; none if they are damaged.
func (r *reader) read(ctx context.Context, o format.PackObject, e *format.PackEntry) ([]byte, error) {
	b := make([]byte, e.Length)
	n, err := r.s.o.Bucket.ReadAt(ctx, o.Key, b, e.Position)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, nil
	}
	if n < len(b) {
		return nil, fmt.Errorf("read %s: %w", o.Key, errors.Join(err, errShort))
	}
	if err := e.Check(b); err != nil {
		if !r.isDamagedEntry(o.Key, e) {
			return nil, fmt.Errorf("read %s: %w", o.Key, err)
		}
		r.s.o.Logger.Error("records in a pack are damaged", "object", o.Key, "error", err)
		return nil, nil
	}
	return b, nil
}

// readTopic is like read for all entries of a topic. These are adjacent, so one request usually
// suffices.
func (r *reader) readTopic(ctx context.Context, o *opened, topic kafka.TopicID) (all [][]byte, err error) {
	entries := slices.DeleteFunc(slices.Clone(o.index.Entries), func(e format.PackEntry) bool { return e.Partition.Topic != topic })
	if len(entries) == 0 {
		return nil, nil
	}
	from := entries[0].Position
	last := entries[len(entries)-1]
	content := make([]byte, last.Position+last.Length-from)
	_, _ = r.s.o.Bucket.ReadAt(ctx, o.Key, content, from) // after a failure, read tries again and returns the error
	for _, e := range entries {
		own := content[e.Position-from:][:e.Length]
		if e.Check(own) != nil {
			if own, err = r.read(ctx, o.PackObject, &e); err != nil {
				return nil, err
			}
		}
		all = append(all, own)
	}
	return all, nil
}
