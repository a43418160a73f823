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
	for node, pack := range packs {
		r.packed.AddNewest(pack, r.damagedIn(newest[node].Key))
		r.decided.claims.add(pack)
		latest = max(latest, pack.Written)
	}
	current := map[kafka.BrokerID]*format.Pack{}
	for id, e := range leaders {
		if p := all[id]; p != nil {
			p.claim, p.claimed = e, packs[by[id]].Written
			r.review(p, by[id].Cluster)
		}
		// A node's last pack may name a partition that was since deleted, or is no longer
		// published. Nothing more will come for it. Without a cut, transactions are decided by
		// times, and img may just not have the topic yet.
		if pack := packs[by[id]]; pack.Written >= r.own.Saved || r.published(img, id) {
			if r.chosen.Owner(by[id].Cluster) == nil {
				current[by[id].Node] = pack
			}
		} else if r.decided.cut != nil {
			delete(leaders, id)
		}
	}
	r.decided.published(leaders, latest)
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
// reads from the newest pack back to the one that continues each log.
func (r *reader) findFirst(ctx context.Context, objects []format.PackObject, b *backlog) (first int, err error) {
	first = len(objects)
	missing := map[kafka.TopicPartition]bool{}
	r.overflows = len(r.held) > 0 && (r.overflows || r.cacheFull())
	for id, p := range b.all {
		if r.usable(p) && !(r.overflows && r.holds(p)) && r.wantsPacks(p) {
			missing[id] = true
		}
	}
	if len(missing) == 0 {
		return first, nil
	}
	for o, err := range r.indexes(ctx, slices.Backward(objects)) {
		if err != nil {
			return 0, err
		}
		first--
		b.countPack(o)
		if !r.surveyed {
			r.packed.Add(o.index, r.damagedIn(o.Key))
		}
		for i := range o.index.Entries {
			e := &o.index.Entries[i]
			p := b.all[e.Partition]
			if missing[e.Partition] && follows(p, e) && r.intact(o.Key, e) && until(r.plan(p), p, o, e) > p.LogEnd() {
				delete(missing, e.Partition)
			}
		}
		if len(missing) == 0 {
			break
		}
	}
	return first, nil
}

// wantsPacks reports whether to look for a log's next records in the packs. A promotion also takes
// those that no pack has promised, and those of segment objects that cannot be read.
func (r *reader) wantsPacks(p *led) bool {
	if !r.final || p.found && !r.surveyed {
		return p.found
	}
	uploaded := p.LogEnd() < r.s.o.Store.Image().TierOf(p.ID()).End && p.unreadable == nil
	return (p.found || !uploaded) && r.plan(p).Continues(p.LogEnd())
}

// lacks reports whether a pack's entry has records that partition p still needs. p is nil if this
// node does not lead the partition.
func (r *reader) lacks(p *led, e *format.PackEntry) bool {
	return p != nil && e.End > p.LogEnd() && r.usable(p)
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
