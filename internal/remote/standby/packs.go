package standby

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
)

// claims reads each node's newest pack, and from these packs sets the published end (led.claim) of
// each partition that this node leads. It returns the packs of the nodes that lead a partition in
// the followed cluster.
func (r *reader) claims(
	ctx context.Context, img *metadata.Image, objects []format.PackObject, all map[kafka.TopicPartition]*led,
) (map[kafka.BrokerID]*format.Pack, error) {
	newest := map[restore.Writer]format.PackObject{}
	for _, o := range objects {
		if before, ok := newest[restore.WriterOf(o)]; ok {
			r.s.every.Store(int64(time.Duration(o.Time-before.Time) * time.Millisecond))
		}
		newest[restore.WriterOf(o)] = o
	}
	leaders := map[kafka.TopicPartition]format.PackEnd{}
	by := map[kafka.TopicPartition]restore.Writer{}
	packs := map[restore.Writer]*format.Pack{}
	for node, o := range newest {
		pack, err := r.open(ctx, o)
		// the pack was deleted meanwhile, because there is a newer one
		if errors.Is(err, bucket.ErrNotFound) {
			r.damaged[o.Key] = r.final // a promotion's list of packs never changes, so it must skip this one
			return nil, errAgain
		}
		if err != nil {
			return nil, err
		}
		packs[node] = pack
		for _, e := range pack.Ends {
			if known, ok := leaders[e.Partition]; !ok || e.LeaderEpoch > known.LeaderEpoch {
				leaders[e.Partition], by[e.Partition] = e, node
			}
		}
	}
	latest := int64(0)
	for _, pack := range packs {
		r.decided.claims.add(pack)
		latest = max(latest, pack.Written)
	}
	current := map[kafka.BrokerID]*format.Pack{}
	for id, e := range leaders {
		if p := all[id]; p != nil {
			p.claim, p.claimed = e, packs[by[id]].Written
		}
		// A node's last pack may name a partition that was since deleted, or is no longer
		// published. Nothing more will come for it. Without a cut, transactions are decided by
		// times, and img may just not have the topic yet.
		if pack := packs[by[id]]; pack.Written >= r.own.Saved || r.published(img, id) {
			if !r.chosen.IsEarlier(by[id].Cluster) {
				current[by[id].Node] = pack
			}
		} else if r.decided.cut != nil {
			delete(leaders, id)
		}
	}
	r.decided.published(leaders, latest)
	for _, pack := range packs {
		for _, e := range pack.Ends {
			if p := all[e.Partition]; p != nil {
				p.ends = append(p.ends, e)
				p.found = p.promised()
			}
		}
	}
	return current, nil
}

// apply appends the records in the packs, and returns the number of bytes that are left.
func (r *reader) apply(ctx context.Context, objects []format.PackObject, all map[kafka.TopicPartition]*led) (behind int64, err error) {
	b := &backlog{r: r, all: all, lacking: map[string]int64{}, expected: map[*led]kafka.Offset{}, moved: true}
	first, err := r.findFirst(ctx, objects, b)
	if err != nil {
		return 0, err
	}
	r.cacheOnly(objects[max(0, min(first, len(objects)-newestCached)):])
	for err == nil && b.moved && b.behind > 0 { // packs of different nodes may depend on each other in any order
		err = b.pass(ctx, objects[first:])
	}
	return b.behind, err
}

// findFirst returns the position of the oldest pack that a log needs, and counts the backlog. It
// reads from the newest pack back to the one that continues each log. A promotion also reads the
// restore.RecentPacks if these may have records that no pack states.
func (r *reader) findFirst(ctx context.Context, objects []format.PackObject, b *backlog) (first int, err error) {
	first = len(objects)
	recent := restore.FirstRecent(objects)
	oldest := first // the position down to which packs are read in any case
	r.starts = map[kafka.TopicPartition][]kafka.EpochOffset{}
	missing := map[kafka.TopicPartition]bool{}
	r.overflows = len(r.held) > 0 && (r.overflows || r.cacheFull())
	for id, p := range b.all {
		if (p.found || r.losses.repeats(p)) && r.usable(p) && !(r.overflows && r.holds(p)) && !r.losses.atGap(p) {
			missing[id] = true
		}
		if r.final && r.mayFindUnstated(p) {
			oldest = recent
		}
	}
	if len(missing) == 0 && first <= oldest {
		return first, nil
	}
	for o, err := range r.indexes(ctx, slices.Backward(objects)) {
		if err != nil {
			return 0, err
		}
		first--
		b.countPack(o)
		for i := range o.index.Entries {
			e := &o.index.Entries[i]
			if b.all[e.Partition] != nil {
				r.noteStart(e)
			}
			if missing[e.Partition] && follows(b.all[e.Partition], e) && r.intact(o.Key, e) {
				delete(missing, e.Partition)
			}
		}
		if len(missing) == 0 && first <= oldest {
			break
		}
	}
	return first, nil
}

// mayFindUnstated reports whether the log's leader had more records than its newest pack states. A
// node that does not know the log's end claims one more offset. A log that has got abort markers
// is finished.
func (r *reader) mayFindUnstated(p *led) bool {
	high := p.claim.HighWatermark
	return high > p.claim.End+1 && high > p.LogEnd() && r.usable(p) && !r.losses.afterGap(p)
}

// lacks reports whether a pack's entry has records that partition p still needs. p is nil if this
// node does not lead the partition.
func (r *reader) lacks(p *led, e *format.PackEntry) bool {
	return p != nil && e.End > p.LogEnd() && r.usable(p)
}

// noteStart adds a pack's entry to r.starts.
func (r *reader) noteStart(e *format.PackEntry) {
	starts := r.starts[e.Partition]
	if i := slices.IndexFunc(starts, func(s kafka.EpochOffset) bool { return s.Epoch == e.LeaderEpoch }); i >= 0 {
		starts[i].Offset = min(starts[i].Offset, e.Start)
	} else {
		r.starts[e.Partition] = append(starts, kafka.EpochOffset{Epoch: e.LeaderEpoch, Offset: e.Start})
	}
}

// validEnd returns the end of a pack's entry, or the first offset in it that a later leader has
// also written. The followed cluster lost the records from there on if that election was unclean.
func (r *reader) validEnd(e *format.PackEntry) kafka.Offset {
	end := e.End
	for _, s := range r.starts[e.Partition] {
		if s.Epoch > e.LeaderEpoch {
			end = min(end, s.Offset)
		}
	}
	return end
}

// follows reports whether a pack's entry has the next records of a partition. Records that the
// followed cluster has deleted in between are not a gap.
func follows(p *led, e *format.PackEntry) bool {
	end := p.LogEnd()
	return e.End > end && (e.Start <= end || e.Start <= p.claim.LogStart)
}

// usable reports whether the log can continue in this leader epoch.
func (r *reader) usable(p *led) bool {
	b := r.broken[p.ID()]
	return b == nil || b.epoch != p.epoch
}

// loadsCompacted reports whether a log is loading a part of its copy that has lost its tombstones.
// It must then take nothing from packs: an old one may have a deleted value, while the later one
// with the tombstone is gone.
func (r *reader) loadsCompacted(p *led) bool {
	l := r.loads[p.ID()]
	return l != nil && p.unreadable == nil && p.LogEnd() < min(l.complete, l.tier.End)
}

var errShort = errors.New("the object is shorter than its index says")

// currentCut returns the set of transactions that this node may commit (a backup.Cut), and whether
// it is the promotion's final cut.
func (s *Service) currentCut() (c *backup.Cut, final bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.cut, s.mu.final
}

func (s *Service) setCut(c *backup.Cut, final bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.cut, s.mu.final = c, final
}
