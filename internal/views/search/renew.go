package search

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// Index files of older releases could exclude matching records, so searches do not use them. They
// are kept only as a list of the ranges to index again. Local records get a new index anyway.
// Records that have left the disk are read from the bucket once, or searching them would stay slow
// for good. The same holds for files that a change of the schema registry has outdated
// (schemas.go).

// renewRetry is how long a partition waits after an error, because each attempt may download a lot.
const renewRetry = time.Hour

// renew builds an index file for the newest records that have only the index of an older release,
// and deletes the older files that are replaced.
func (x *indexer) renew(ctx context.Context, id kafka.TopicPartition, l Log, o replica.Snapshot) (built bool, err error) {
	f := x.s.folder(id)
	files, err := f.files()
	if err != nil {
		return false, err
	}
	for _, old := range slices.Backward(f.older()) {
		from, to, ok := lastGap(files, max(old.start, o.LogStart), min(old.end, o.LastStable))
		if !ok {
			if err := f.remove(old); err != nil {
				return false, err
			}
			continue
		}
		if now := x.s.o.Clock.Now(); now.Before(x.renewLater[id]) || now.Before(x.renewPause) {
			return false, nil
		}
		err := x.extend(ctx, id, l, o, from, to)
		if err != nil && ctx.Err() == nil && !moved(err) { // pause the renewal, so that indexing new records does not wait for the bucket
			now := x.s.o.Clock.Now()
			x.renewLater[id], x.renewPause = now.Add(renewRetry), now.Add(buildRetry)
			x.s.o.Logger.Warn("cannot replace an outdated search index; trying again later", "partition", id, "error", err)
			return false, nil
		}
		return err == nil, err
	}
	return false, nil
}

// lastGap returns the last range within [low, high) that no file covers.
func lastGap(files []indexFile, low, high kafka.Offset) (from, to kafka.Offset, ok bool) {
	for to = high; to > low; to = from {
		var found bool
		if _, found, from, _ = around(files, to-1, low, to); !found {
			return from, to, true
		}
	}
	return 0, 0, false
}
