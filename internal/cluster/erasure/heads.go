package erasure

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// The search cannot read records that retention or DeleteRecords have removed. But a log's first
// segment keeps their bytes for up to an hour, and on a busy follower for most of a day. So each
// replica of a searched topic removes them once before its node counts as done, whether or not the
// search has found anything there. Deletions that come later do not hold the receipt up.

// heads is the progress of one erasure on this node. It is immutable.
type heads struct {
	Finding
	left []kafka.TopicPartition // the replicas that may still have deleted records
}

// inHeads says why this node may have records that were deleted before the search.
func (r *Replicas) inHeads(e *metadata.Erasure) Finding {
	if len(e.Searched) == 0 {
		return Finding{}
	}
	if all := r.heads.Load(); all != nil {
		if h, known := (*all)[e.ID]; known {
			return h.Finding
		}
	}
	return Finding{Waiting: "deleted records are not checked yet"}
}

// eraseHeads makes one attempt for all pending erasures, which share the rewrites.
func (r *Replicas) eraseHeads(ctx context.Context, img *metadata.Image) {
	if img.Follows() != "" {
		return
	}
	var before map[metadata.ErasureID]heads
	if all := r.heads.Load(); all != nil {
		before = *all
	}
	now := map[metadata.ErasureID]heads{}
	found := map[kafka.TopicPartition]reclaim.Head{}
	var due []*store.Partition
	for e := range img.PendingErasures() {
		h, known := before[e.ID]
		if !known {
			h.left = r.searchedReplicas(img, e)
		}
		now[e.ID] = h
		for _, id := range h.left {
			if _, seen := found[id]; seen {
				continue
			}
			disk, waiting := r.headOf(img, id)
			if found[id] = (reclaim.Head{Waiting: waiting}); disk != nil {
				due = append(due, disk)
			}
		}
	}
	for i, head := range r.o.Store.EraseHeads(ctx, due) {
		if head.Waiting != "" {
			head.Waiting = "the first segment has deleted records, which the search could not see; " +
				cmp.Or(r.damageOf(img, due[i].ID()), head.Waiting)
		}
		found[due[i].ID()] = head
	}
	for e := range img.PendingErasures() {
		now[e.ID] = now[e.ID].after(img, e, found)
	}
	r.heads.Store(&now)
}

// damageOf is like repairOf, but returns "" for an intact replica.
func (r *Replicas) damageOf(img *metadata.Image, id kafka.TopicPartition) string {
	p, err := r.o.Replicas.Partition(id)
	if err != nil || !p.Audit().Repairing {
		return ""
	}
	return repairOf(p, img.Partition(id))
}

// searchedReplicas leaves out the replicas that a move is adding, which get no deleted records.
func (r *Replicas) searchedReplicas(img *metadata.Image, e *metadata.Erasure) (ids []kafka.TopicPartition) {
	for _, id := range e.Searched {
		t := img.TopicByID(id)
		if t == nil {
			continue
		}
		for p := range t.Partitions.All() {
			if slices.Contains(p.Replicas, r.o.Node) && !slices.Contains(p.Reassignment.Adding(), r.o.Node) {
				ids = append(ids, t.TopicPartition(p.Index))
			}
		}
	}
	return ids
}

// headOf returns a log that starts where its leader's does, or else what that waits for.
func (r *Replicas) headOf(img *metadata.Image, id kafka.TopicPartition) (_ *store.Partition, waiting string) {
	meta := img.Partition(id)
	if meta == nil || !slices.Contains(meta.Replicas, r.o.Node) {
		return nil, ""
	}
	p, err := r.o.Replicas.Partition(id)
	disk := r.o.Store.Partition(id)
	switch {
	case meta.Leader == kafka.NoLeader:
		return nil, leaderless
	case err != nil || disk == nil:
		return nil, notOpen
	case !slices.Contains(meta.ISR, r.o.Node):
		return nil, notInSync
	case p.AwaitsDeletion():
		return nil, "the replica has yet to delete what its leader has deleted"
	}
	return disk, ""
}

// after returns the progress after an attempt.
func (h heads) after(img *metadata.Image, e *metadata.Erasure, found map[kafka.TopicPartition]reclaim.Head) heads {
	for _, id := range h.left {
		if found[id].Partial {
			note := fmt.Sprintf("topic %s has deleted records that could not be searched in a batch with live ones; "+
				"they stay until those are deleted too", img.TopicByID(id.Topic).Name)
			h.Notes = metadata.WithNotes(h.Notes, note)
		}
	}
	h.left = lists.Filter(h.left, func(id kafka.TopicPartition) bool { return found[id].Waiting != "" })
	h.Waiting = ""
	if len(h.left) > 0 {
		h.Waiting = nameOf(img, e, h.left[0]) + ": " + found[h.left[0]].Waiting
	}
	return h
}
