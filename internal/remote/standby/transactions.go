package standby

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// commitWait is how long a promotion waits for the in-sync replicas of a partition.
const commitWait = 30 * time.Second

// complete prepares the partitions that this node leads for a promotion, once all packs are
// appended: it ends open transactions, and waits until the in-sync replicas have everything.
func (r *reader) complete(ctx context.Context, objects []format.PackObject, all map[kafka.TopicPartition]*led) error {
	var markers map[kafka.Producer]bool
	for id, p := range all {
		if p.ahead {
			// The log will restart at the tier's end, and markers in the tier may have ended its
			// open transactions.
			continue
		}
		if since, waits := r.late[id]; p.behind() && r.usable(p) && !(waits && r.s.o.Clock.Now().Sub(since) > missingFor) {
			if !waits {
				r.late[id] = r.s.o.Clock.Now()
			}
			continue // more is to come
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
				// The marker of a transaction has the next epoch of the producer (KIP-890). The
				// markers of an older client have the same epoch in all its transactions, and prove
				// nothing.
				commit = markers[kafka.Producer{ID: t.ID, Epoch: t.Epoch + 1}]
			}
			if err := p.endTransaction(t.Producer, commit, r.s.o.Clock.Now()); err != nil {
				return err
			}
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
		p.done = true
	}
	return nil
}

// markers returns the producers that have a commit marker in some partition, so that their unnamed
// transactions are committed in the other partitions too. With cuts it returns none: a named
// transaction is committed only if all of its markers are published.
func (r *reader) markers(ctx context.Context, objects []format.PackObject) (map[kafka.Producer]bool, error) {
	decided := map[kafka.Producer]bool{}
	if r.decided.cut != nil || r.decided.named {
		return decided, nil
	}
	for _, o := range objects {
		if r.decided.states && o.Time-clocksMax.Milliseconds() > r.decided.least {
			continue // its markers were not appended
		}
		pack, err := r.openOrEmpty(ctx, o)
		if err != nil {
			return nil, err
		}
		for i := range pack.Entries {
			for _, m := range pack.Entries[i].Markers {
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
	end := record.EndTransaction{Type: record.ControlAbort}
	if commit {
		end.Type = record.ControlCommit
	}
	marker := record.Batch(record.AppendEndTransaction(nil, producer.ID, producer.Epoch, end, now.UnixMilli()))
	at := p.LogEnd()
	marker.SetBaseOffset(at)
	marker.SetLeaderEpoch(p.epoch)
	return p.feed().Append(log.CompactedRange{From: at, Next: at + 1, Batches: marker})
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

// settle returns the batches before the first commit marker whose transaction is not fully
// published, and their end. During a promotion it replaces such markers with abort markers instead.
func (r *reader) settle(p *led, batches []byte, end kafka.Offset) ([]byte, kafka.Offset, error) {
	for rest := batches; len(rest) > 0; {
		b, next, err := record.Next(rest)
		if err != nil {
			return nil, 0, err
		}
		at := len(batches) - len(rest)
		rest = next
		m, ok, err := markerIn(&r.decided.codecs, b)
		if err != nil {
			return nil, 0, err
		}
		if !ok || r.decided.commits(m) {
			continue
		}
		if !r.final {
			r.held[p.ID()] = m
			return batches[:at], b.BaseOffset(), nil
		}
		if !r.aborted[p.Topic()] {
			r.s.o.Logger.Warn("aborting transactions that the replaced cluster has not published completely",
				"topic", p.Topic(), "partition", p.ID().Partition, "from", int64(b.BaseOffset()), "producer", m.producer)
		}
		r.aborted[p.Topic()] = true
		abort := record.EndTransaction{Type: record.ControlAbort}
		marker := record.Batch(record.AppendEndTransaction(nil, m.producer.ID, m.producer.Epoch, abort, m.millis))
		marker.SetBaseOffset(b.BaseOffset())
		marker.SetLeaderEpoch(b.LeaderEpoch())
		batches = slices.Concat(batches[:at], marker, next)
		rest = batches[at+len(marker):]
	}
	return batches, end, nil
}

// abortedTopics returns the topics with committed transactions that are not published completely.
// Every node finds the transactions whose states are in packs, also after a change of the leaders.
func (r *reader) abortedTopics() []string {
	topics := slices.AppendSeq(r.decided.abortedTopics(), maps.Keys(r.aborted))
	slices.Sort(topics)
	return slices.Compact(topics)
}
