package publish

import (
	"errors"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/store"
)

// With metadata.BackupKey, packs also continue the copies of topics without tiered storage.

// errAwaitsCopy means that a partition is published once its copy has caught up.
var errAwaitsCopy = errors.New("its records are being copied to the bucket")

// awaitsCopy reports whether publishing from an offset must wait for the partition's copy. There
// are two reasons. Packs never contain compacted ranges, which may lack tombstones. And if the
// packs would begin with a large backlog, the copy uploads it instead: in packs it would be
// uploaded twice, and delay all other partitions.
func awaitsCopy(l store.Reader, logStart, from kafka.Offset, begins bool) bool {
	if store.Compacted(l, logStart) > from {
		return true
	}
	s, closed, _ := l.SealedFrom(max(from, logStart)) // after an error, the packs try to read the log
	return begins && closed && s.Bytes+l.SizeFrom(s.End) > skipBytes
}

// tellCopies calls Options.Published.
func (r *Publisher) tellCopies() {
	if r.o.Published == nil {
		return
	}
	ends := map[kafka.TopicPartition]kafka.Offset{}
	r.mu.Lock()
	for id, x := range r.mu.partitions {
		switch {
		case x.p == nil || !x.copied:
		case x.known:
			ends[id] = x.end
		case x.awaitsCopy:
			ends[id] = kafka.NoOffset
		}
	}
	r.mu.Unlock()
	r.o.Published(ends)
}

// forgetCopies drops the progress of copied partitions while publishing is off, since their copies
// and packs are then deleted.
func (r *Publisher) forgetCopies() {
	r.mu.Lock()
	maps.DeleteFunc(r.mu.partitions, func(_ kafka.TopicPartition, x *progress) bool { return x.copied })
	r.mu.Unlock()
	r.tellCopies()
}

// uncompacted is a log that refuses to return compacted records.
type uncompacted struct {
	store.Reader
	logStart kafka.Offset
}

func (l uncompacted) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) ([]byte, kafka.Offset, error) {
	b, next, err := l.Reader.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
	if err == nil && store.Compacted(l.Reader, l.logStart) > from { // after the read, because compaction runs meanwhile
		return dst, from, errAwaitsCopy
	}
	return b, next, err
}

// backupOnly reports whether this node publishes only because of metadata.BackupKey. No standby
// then measures its lag by the packs, so an idle node writes none.
func (r *Publisher) backupOnly() bool { return r.o.Config.Load().RegionPublishInterval == 0 }

// idleAfter is the number of rounds without a change after which a node writes no more packs. One
// would not do: a transaction whose marker has no decision is known to be complete only from later
// packs.
const idleAfter = 3

// idle reports whether a round can do without a pack, because the last one still describes the
// logs.
func (r *Publisher) idle() bool {
	if !r.backupOnly() {
		return false
	}
	r.mu.Lock()
	same := slices.Equal(r.endsLocked(), r.ends) || len(r.sortedLocked(func(x *progress) bool { return x.p != nil })) == 0
	r.mu.Unlock()
	if !same {
		r.unchanged = 0
	}
	// The newest group is never deleted. An empty pack starts a new group, so that the last one
	// with records can go.
	n := len(r.groups)
	rotate := n > 0 && len(r.groups[n-1].needs) > 0 && r.now().UnixMilli()-r.groups[n-1].first >= groupPeriod.Milliseconds()
	return r.unchanged >= idleAfter && !rotate
}
