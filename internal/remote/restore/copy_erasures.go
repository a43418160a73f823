package restore

import (
	"context"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/erased"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

const (
	// rangesPerCopy and receiptsPerCopy keep a command below about a megabyte.
	rangesPerCopy   = metadata.ErasedRecordsMax
	receiptsPerCopy = 100
)

// erasuresPass reports whether a cluster may store the erasures of another one.
func erasuresPass(s *metadata.Sieve, from *metadata.Image) bool {
	const what = "erasing the records that the other cluster has erased"
	if !from.HasErased() { // only receipts could be lost
		return s.Level.Has(compat.Erasures)
	}
	return s.Passes(compat.Erasures.Level, what)
}

// erasures copies the lists of erased offsets, from which the nodes rewrite their logs, and the
// receipts. It must follow the topics. A list only grows: a rollback of the other cluster must not
// bring records back.
func (c *copier) erasures(ctx context.Context) error {
	if !erasuresPass(c.sieve(), c.from.img) {
		return nil
	}
	img := c.store.Image()
	var copies []metadata.CopyErasures
	// Receipts with a state come first, because they can hold back a rewrite (erasure.Compacted).
	receipts := missingReceipts(img, c.from.img)
	for _, e := range lists.Filter(receipts, func(e metadata.Erasure) bool { return len(e.State) > 0 }) {
		copies = append(copies, metadata.CopyErasures{Erasures: []metadata.Erasure{e}})
	}
	for id, l := range c.from.img.ErasedPartitions() {
		if img.TopicByID(id.Topic) == nil && !img.HasDroppedTier(id.Topic) || img.Erased(id).Covers(l) {
			continue
		}
		for ranges := range slices.Chunk(slices.Collect(l.All()), rangesPerCopy) {
			part := metadata.ErasedPartition{Partition: id, Offsets: erased.ListOf(ranges...).Pack()}
			copies = append(copies, metadata.CopyErasures{Lists: []metadata.ErasedPartition{part}})
		}
	}
	complete := lists.Filter(receipts, func(e metadata.Erasure) bool { return len(e.State) == 0 })
	for part := range slices.Chunk(complete, receiptsPerCopy) {
		copies = append(copies, metadata.CopyErasures{Erasures: part})
	}
	for _, change := range copies {
		err := c.store.ChangeErasures(ctx, metadata.ChangeErasures{Copy: &change}, false)
		if err != nil {
			return c.result.fail("erasures", err)
		}
	}
	return nil
}

// missingReceipts returns the receipts of another cluster that this one lacks, or has in an earlier
// state. A pending one starts over, because nobody has checked this cluster's places. If this
// cluster has given its number to another erasure, it gets the next free one.
func missingReceipts(img, from *metadata.Image) (missing []metadata.Erasure) {
	own, last := map[[16]byte]*metadata.Erasure{}, metadata.ErasureID(0)
	for e := range img.Erasures() {
		own[e.Request], last = e, max(last, e.ID)
	}
	for e := range from.Erasures() {
		last = max(last, e.ID)
	}
	for there := range from.Erasures() {
		e, here := *there, own[there.Request]
		switch {
		case here == nil && img.Erasure(e.ID) != nil:
			last++
			e.ID = last
		case here == nil:
		case here.Complete() || !e.Complete() && len(here.Partitions) >= len(e.Partitions):
			continue
		default:
			e.ID = here.ID
		}
		if !e.Complete() {
			e.State = copiedState(e.State)
			e.Places = lists.Map(e.Places, func(p metadata.ErasurePlace) metadata.ErasurePlace {
				return metadata.ErasurePlace{Name: p.Name, Waiting: "it is checked after the promotion or restore"}
			})
		} else if len(e.State) > 0 { // see metadata.EndsKeys
			e.State = copiedState(e.State)
		}
		missing = append(missing, e)
	}
	return missing
}

// copiedState keeps what the search has found out (see erasure.Compacted and AwaitEarlier), which
// holds for every copy of the topics. It drops the progress of the other cluster's places.
func copiedState(there map[string]string) map[string]string {
	here := map[string]string{metadata.CopiedErasure: "true"}
	for key, value := range there {
		for _, prefix := range []string{"compacted ", "awaits ", metadata.EndsTags} {
			if strings.HasPrefix(key, prefix) {
				here[key] = value
			}
		}
	}
	return here
}
