package erasure

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/store"
)

const (
	// passInterval is how often the logs are compared with their lists, which reads no file while
	// they match.
	passInterval = 5 * time.Second
	// trimInterval is how often a leader drops the offsets that retention has passed.
	trimInterval = time.Hour
)

// ReplicaOptions configure Replicas.
type ReplicaOptions struct {
	Node     kafka.BrokerID
	Metadata metadata.Store
	Store    *store.Store
	Replicas *replica.Manager
	Clock    clock.Clock
	Logger   *slog.Logger
	// EraseIndexes starts to remove from the search indexes what the logs have lost so far.
	EraseIndexes func() (done func() bool)
}

// Replicas erases listed records from the files of a node's store.
type Replicas struct {
	o     ReplicaOptions
	wake  chan struct{}
	marks map[metadata.ErasureID]*mark // only Check uses it
	heads atomic.Pointer[map[metadata.ErasureID]heads]

	// Only Run uses these; see findLate.
	late      []*metadata.Erasure
	lateKnown bool
}

// mark is the position of the WAL at which the node's logs were found to be clean. Everything
// before it has to leave the WAL. A repair or a compaction does not move it: only appends are
// logged, and old offsets are appended again only with another history.
type mark struct {
	history uint64 // see survey
	logged  store.Logged
	indexed func() bool // see indexesErased
	synced  bool
}

// NewReplicas returns a service that does nothing before Run.
func NewReplicas(o ReplicaOptions) *Replicas {
	return &Replicas{o: o, wake: make(chan struct{}, 1), marks: map[metadata.ErasureID]*mark{}}
}

// Run makes the logs match their lists until ctx ends. It does not depend on receipts, so it also
// serves a standby, and a disk that returns after the erasure is complete.
func (r *Replicas) Run(ctx context.Context) {
	trimmed := r.o.Clock.Now()
	due := func(img *metadata.Image) bool { return img.HasErased() || img.PendingErasureCount() > 0 }
	for await(ctx, r.o.Metadata, due) {
		img := r.o.Metadata.Image()
		r.o.Store.EraseListed(ctx, r.erasable(img))
		r.eraseHeads(ctx, img)
		if now := r.o.Clock.Now(); now.Sub(trimmed).Abs() >= trimInterval {
			r.trim(ctx)
			trimmed = now
		}
		pace.SleepOrWake(ctx, r.o.Clock, passInterval, r.wake)
	}
}

// trim shortens the lists of the partitions that this node leads. A table outlives its records, and
// a standby would copy the entries again.
func (r *Replicas) trim(ctx context.Context) {
	img := r.o.Metadata.Image()
	var trims []metadata.TrimErased
	for id, list := range img.ErasedPartitions() {
		p, err := r.o.Replicas.Partition(id)
		if err != nil || p.Config().Table || img.Follows() != "" {
			continue
		}
		if s, err := p.Snapshot(kafka.NoLeaderEpoch); err == nil && list.Overlaps(0, s.LogStart) {
			trims = append(trims, metadata.TrimErased{Partition: id, LeaderEpoch: s.LeaderEpoch, Below: s.LogStart})
		}
	}
	if len(trims) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := r.o.Metadata.ChangeErasures(ctx, metadata.ChangeErasures{Trim: trims}, false); err != nil {
		r.o.Logger.Debug("cannot shorten the lists of erased offsets; retrying", "error", err)
	}
}

// Check is the [Check] for the node's logs, the files that it has set aside, and its WAL.
func (r *Replicas) Check(ctx context.Context, img *metadata.Image, e *metadata.Erasure) Finding {
	maps.DeleteFunc(r.marks, func(id metadata.ErasureID, _ *mark) bool {
		other := img.Erasure(id)
		return other == nil || other.Complete()
	})
	// The versions are read before and after the rest, so that they cover every change during it.
	history, version := r.survey(img, e)
	deleted := r.inHeads(e)
	uncompacted, notes := r.uncompacted(img, e)
	waiting := cmp.Or(uncompacted, r.inLogs(ctx, img, e), deleted.Waiting)
	if waiting != "" {
		chans.Signal(r.wake)
	} else {
		waiting = r.besideLogs(e, history)
	}
	if _, now := r.survey(img, e); waiting == "" && now != version {
		return Finding{Waiting: changing}
	}
	if waiting != "" {
		waiting = fmt.Sprintf("node %d: %s", r.o.Node, waiting)
	}
	return Finding{Waiting: waiting, Notes: slices.Concat(deleted.Notes, notes), Version: version}
}

// survey returns two digests of the erasure's partitions on this node. history changes whenever a
// log may get old offsets through the WAL again: when it is truncated, or moves away and back.
// version also changes with each segment that is replaced.
func (r *Replicas) survey(img *metadata.Image, e *metadata.Erasure) (history, version uint64) {
	h := fnv.New64a()
	var allSwaps uint64
	for _, part := range e.Partitions {
		if p := img.Partition(part.Partition); p != nil {
			_, _ = fmt.Fprint(h, "epoch", p.PartitionEpoch)
		}
		if disk := r.o.Store.Partition(part.Partition); disk != nil {
			generation, swaps := disk.Versions()
			_, _ = fmt.Fprint(h, "generation", generation)
			allSwaps += swaps
		}
	}
	return h.Sum64(), h.Sum64() + allSwaps
}

// inLogs says why a log of this node may have the records, or may yet get them.
func (r *Replicas) inLogs(ctx context.Context, img *metadata.Image, e *metadata.Erasure) (first string) {
	others := 0
	for _, part := range e.Partitions {
		switch waiting := r.inLog(ctx, img, e, part.Partition); {
		case waiting == "":
		case first == "":
			first = nameOf(img, e, part.Partition) + ": " + waiting
		default:
			others++
		}
	}
	if others > 0 {
		return first + ", and other partitions wait too"
	}
	return first
}

func nameOf(img *metadata.Image, e *metadata.Erasure, id kafka.TopicPartition) string {
	return fmt.Sprintf("%s/%d", topicName(img, e, id.Topic), id.Partition)
}

func topicName(img *metadata.Image, e *metadata.Erasure, id kafka.TopicID) string {
	if i := slices.IndexFunc(e.Topics, func(t metadata.ErasedTopic) bool { return t.ID == id }); i >= 0 {
		return e.Topics[i].Name
	}
	if t := img.TopicByID(id); t != nil {
		return t.Name
	}
	return img.Dropped(id).Name
}

func (r *Replicas) inLog(
	ctx context.Context, img *metadata.Image, e *metadata.Erasure, id kafka.TopicPartition,
) string {
	meta := img.Partition(id)
	if meta == nil || !slices.Contains(meta.Replicas, r.o.Node) {
		if r.o.Store.HasFiles(id) {
			return "the files of a former replica are not deleted yet"
		}
		return ""
	}
	p, err := r.o.Replicas.Partition(id)
	disk := r.o.Store.Partition(id)
	switch {
	case err != nil || disk == nil:
		return "the replica is not open yet"
	case meta.Leader == kafka.NoLeader:
		return leaderless
	case p.Audit().Repairing:
		return repairOf(p, meta)
	case !slices.Contains(meta.ISR, r.o.Node): // the records may be on their way to it
		return "the replica is not in sync yet"
	case meta.Tier != nil && meta.Tier.Loading:
		return "the replica is still loading records from the bucket"
	}
	// Only the erasure's own offsets count, or a stream of later ones would hold it up for ever.
	if waiting := disk.Unerased(e.Offsets(id)); waiting != "" {
		return waiting
	}
	if p.Config().CleanupPolicy.Compact && len(meta.Replicas) > 1 {
		return r.olderValues(ctx, e, disk)
	}
	return ""
}

// repairOf says what a damaged replica waits for, and what to do if no repair can be expected.
func repairOf(p *replica.Partition, meta *metadata.Partition) string {
	damage := p.Audit().Damaged
	if len(damage) == 0 || !p.DamagedAlone() {
		return "the replica is damaged, and is repaired first; see chronik audit"
	}
	step := "restore the file that chronik audit names, or give up the damaged records and all before them"
	if policy := p.Config().CleanupPolicy; policy.Compact && !policy.Delete {
		step += ": set retention.ms=-1 and cleanup.policy=compact,delete, and run"
	} else {
		step += " with"
	}
	step += fmt.Sprintf(" chronik topic empty %s/%d --until %d", p.Topic(), meta.Index, damage[len(damage)-1].End)
	if len(meta.Replicas) > 1 {
		return "the replica is damaged, and no other is in sync; if none of them can repair it, " + step
	}
	return "the replica is damaged, and there is no other; " + step + metadata.NeedsOperator
}

// olderValues says why a replica of a compacted topic may have earlier values of an erased key.
//
// The search has read only the leader's log. Suppose that the leader had compacted away the value
// at offset 10, and that only its successor at 20 is listed. A follower that still has 10 would
// serve it after an election. So once any replica is found to have compacted, it notes its log end
// in the receipt, and all replicas compact up to there. That covers the key's tombstone.
func (r *Replicas) olderValues(ctx context.Context, e *metadata.Erasure, disk *store.Partition) string {
	l, err := disk.Log()
	if err != nil {
		return err.Error()
	}
	key := "compact " + disk.ID().String()
	noted, err := strconv.ParseInt(e.State[key], 10, 64)
	if err != nil {
		if l.EverCompactedBelow() == 0 {
			return ""
		}
		note := &metadata.AnnotateErasure{ID: e.ID, State: map[string]string{key: fmt.Sprint(int64(disk.LogEnd()))}}
		// After an error, the next check repeats it.
		_ = r.o.Metadata.ChangeErasures(ctx, metadata.ChangeErasures{Annotate: note}, false)
		return notCompacted
	}
	return compactBelow(disk, kafka.Offset(noted))
}

// besideLogs says why other files may have the records, now that the logs are clean.
func (r *Replicas) besideLogs(e *metadata.Erasure, history uint64) string {
	m := r.marks[e.ID]
	if m == nil || m.history != history {
		m = &mark{history: history, logged: r.o.Store.Logged()}
		r.marks[e.ID] = m
	}
	gone := r.o.Store.EraseLogged(m.logged)
	aside, err := r.o.Store.SetAside(e.Concerns)
	switch {
	case err != nil:
		return "cannot list the files that were set aside: " + err.Error()
	case len(aside) > 0:
		m.synced = false
		return aside[0] + " was set aside, and cannot be searched; chronik log dump shows its records; " +
			"delete it unless you need them" + metadata.NeedsOperator
	case !gone && (r.o.Store.DiskFull() || r.o.Store.WALDiskFull()):
		return "the write-ahead log has copies, and the disk is too full to replace its files; free some space"
	case !gone:
		return "the write-ahead log has copies"
	case len(e.Searched) > 0 && !r.indexesErased(m):
		return "the search index may have deleted or compacted records, which the search could not see"
	case !m.synced:
		if err := r.o.Store.SyncRemovals(); err != nil {
			return "cannot sync the removal of files: " + err.Error()
		}
		m.synced = true
	}
	return ""
}

// indexesErased reports whether the indexes lack all that the logs had lost at a mark.
func (r *Replicas) indexesErased(m *mark) bool {
	if m.indexed == nil {
		m.indexed = r.o.EraseIndexes()
	}
	return m.indexed()
}
