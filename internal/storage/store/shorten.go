package store

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"sort"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// A disk that is short of space raises the starts of logs in two ways. Any replica releases its
// copies of tiered records, which loses nothing. As the last resort, records that are older than
// disk.full.retention.ms are deleted on all replicas (shorten_early.go).
//
// Both go only as far as frees space. Suppose that a segment has 270 MB, of which 90 MB are old
// enough, and 115 MB are free. The other 180 MB cannot be rewritten, so a new start would lose
// records and free nothing. With 400 MB free and 2 MB missing, the start rises by 16 MB, which is
// the least for which the rest is rewritten.

const (
	// reliefPatience is how long an early deletion waits for harmless work that makes no progress.
	reliefPatience = time.Minute
	// noRewrite is the room that permits only the deletion of whole segments.
	noRewrite = math.MinInt64 / 2
)

// frees returns the space that a short disk gets back from a log start, given its room for a
// rewrite.
func frees(s log.Split, room int64) int64 {
	if worthRewriting(s) && s.Kept <= room+s.Whole {
		return s.Whole + s.Deleted
	}
	return s.Whole
}

// shortening is a planned log start, and the space that it frees.
type shortening struct {
	p     *Partition
	start kafka.Offset
	bytes int64
}

// planShortening returns the lowest start up to limit that frees the wanted bytes, or as many of
// them as possible.
func (p *Partition) planShortening(l *log.Log, limit kafka.Offset, wanted, room int64) (shortening, error) {
	start := p.LogStart()
	if limit <= start {
		return shortening{}, nil
	}
	if len(l.Damaged()) > 0 {
		room = noRewrite
	}
	var failed error
	freedAt := func(offset kafka.Offset) int64 {
		split, err := l.SplitAt(offset)
		failed = cmp.Or(failed, err)
		return frees(split, room)
	}
	already := freedAt(start)
	target := min(already+wanted, freedAt(limit))
	start += kafka.Offset(sort.Search(int(limit-start), func(i int) bool {
		return freedAt(start+kafka.Offset(i)) >= target
	}))
	plan := shortening{p, start, freedAt(start) - already}
	if failed != nil {
		return shortening{}, failed
	}
	return plan, nil
}

// safeRoom is the room for a rewrite, less what producers may take until it is done.
func (s *Store) safeRoom() int64 { return s.space.RewriteRoom() / 4 * 3 }

// carryOut reports whether the log's start has risen as planned.
func (plan shortening) carryOut(d Deletion, inBucket bool) bool {
	p := plan.p
	if !p.mayShorten() || p.tier.Load().Empty() == inBucket { // it has changed since the plan
		return false
	}
	if err := p.propose(d); err != nil || p.LogStart() < plan.start {
		p.warnShortening(err)
		return false
	}
	p.s.pressure.freed.Add(plan.bytes)
	p.s.o.Logger.Warn("the disk is nearly full; deleted records before their retention time", "partition", p.name(),
		"endOffset", int64(plan.start), "bytes", plan.bytes, "inBucket", inBucket, "diskOf", int32(d.For))
	return true
}

func (p *Partition) warnShortening(err error) {
	if err != nil && !errors.Is(err, kafka.ErrUnknownTopicOrPartition) {
		p.s.o.Logger.Warn("cannot shorten retention", "partition", p.name(), "error", err)
	}
}

func (p *Partition) mayShorten() bool {
	c := p.topic()
	return c.CleanupPolicy.Delete && !c.CleanupPolicy.Compact && !c.KeepsAll
}

// releaseTiered deletes local copies of records that are in the bucket, until the disk has space.
func (s *Store) releaseTiered() {
	wanted := s.space.Shortfall()
	tiered, _ := s.largestFirst(func(p *Partition) bool { return wanted > 0 && p.topic().RemoteStorage })
	for _, p := range tiered {
		if wanted <= 0 || s.stopping() {
			return
		}
		plan, err := p.planRelease(p.tier.Load(), wanted)
		if p.warnShortening(err); plan.bytes > 0 && plan.carryOut(p.early(plan.start), true) {
			wanted -= plan.bytes
		}
	}
}

// planRelease prefers whole segments. But a follower's segments seldom end where the uploads do.
func (p *Partition) planRelease(tier *tierRange, wanted int64) (shortening, error) {
	if tier.Empty() {
		return shortening{}, nil
	}
	limit := min(kafka.Offset(p.highWatermark.Load()), p.s.releasable(tier))
	if !p.leads() { // its last batch proves to a leader that it can continue
		limit = min(limit, p.LogEnd()-1)
	}
	if limit <= p.LogStart() {
		return shortening{}, nil
	}
	l, err := p.opened()
	if err != nil {
		return shortening{}, err
	}
	plan, err := p.planShortening(l, limit, wanted, noRewrite)
	if err == nil && plan.bytes == 0 {
		return p.planShortening(l, limit, wanted, p.s.safeRoom())
	}
	return plan, err
}

// awaitedRelief says since when the harmless work on a log has been at an offset.
type awaitedRelief struct {
	at    kafka.Offset
	since time.Time
}

// comingRelief returns the most that uploads, compaction and rewrites are about to free, and their
// partitions. It notes their progress in awaited.
func (s *Store) comingRelief(awaited map[*Partition]awaitedRelief) (coming int64, busy map[*Partition]bool) {
	last, now := maps.Clone(awaited), s.o.Clock.Now()
	clear(awaited)
	busy = map[*Partition]bool{}
	room := s.space.RewriteRoom()
	for _, p := range s.Partitions() {
		size, at := p.harmlessRelief(room)
		if size == 0 {
			continue
		}
		a, known := last[p]
		if !known || a.at != at || p.compacting() {
			a = awaitedRelief{at, now}
		}
		if awaited[p] = a; now.Sub(a.since).Abs() < reliefPatience {
			coming += size
			busy[p] = true
		}
	}
	return coming, busy
}

// compacting reports whether a cleaner is working on the log.
func (p *Partition) compacting() bool {
	p.s.clean.mu.Lock()
	defer p.s.clean.mu.Unlock()
	return p.s.clean.mu.busy[p] && p.compacts()
}

// harmlessRelief returns the most bytes that the log can free without a loss, and an offset that
// rises when it does.
func (p *Partition) harmlessRelief(room int64) (size int64, at kafka.Offset) {
	c, l := p.topic(), p.log.Load()
	switch {
	case c.RemoteStorage && !c.RemoteCopyDisabled && p.mayShorten():
		size, _ = p.Bytes() // an unreadable log frees nothing
		return size, p.LogStart()
	case l == nil:
		return 0, 0
	case p.compacts() && c.MinCompactionLagMillis > reliefPatience.Milliseconds():
		limits := p.cleanLimits()
		if overdue, _ := l.ActiveOverdue(&limits); overdue { // a cleaner closes it when it next looks
			size = l.ActiveSize()
		}
		old, _ := p.cleanable() // after an error, compaction frees nothing
		return min(p.compactsForSpace(), size+old.DirtyBytes+old.Waiting), l.FirstDirty()
	case p.compacts():
		return p.compactsForSpace(), l.FirstDirty()
	}
	if head, worth := p.headWorthFreeing(); worth {
		size = frees(head, room)
	}
	return size, p.LogStart()
}

// largestFirst returns the selected partitions that have records and may be shortened, ordered by
// the size of their topic and then by their own size, descending. The map has the topics' sizes.
func (s *Store) largestFirst(selects func(*Partition) bool) ([]*Partition, map[kafka.TopicID]int64) {
	var list []*Partition
	sizes, topics := map[*Partition]int64{}, map[kafka.TopicID]int64{}
	for _, p := range s.Partitions() {
		if !selects(p) || !p.mayShorten() || p.LogEnd() == p.LogStart() {
			continue
		}
		if size, err := p.Bytes(); err == nil {
			list = append(list, p)
			sizes[p] = size
			topics[p.id.Topic] += size
		}
	}
	slices.SortStableFunc(list, func(a, b *Partition) int {
		larger := cmp.Compare(topics[b.id.Topic], topics[a.id.Topic])
		return cmp.Or(larger, bytes.Compare(a.id.Topic[:], b.id.Topic[:]), cmp.Compare(sizes[b], sizes[a]))
	})
	return list, topics
}

// Relief is what a new log start does for the disk.
type Relief struct {
	Freed int64 `json:"freed"`
	Stuck int64 `json:"stuck,omitempty"` // stays in use, because there is no room for the rewrite
	Late  bool  `json:"late,omitempty"`  // even a short disk does not hurry with the rewrite
}

// ForeseeRelief returns what new starts would free. It leaves out the logs that it cannot read.
// Like freeHeads, it deletes whole segments, and then rewrites the others, the smallest first.
func (s *Store) ForeseeRelief(starts map[kafka.TopicPartition]kafka.Offset) map[kafka.TopicPartition]Relief {
	splits, room := map[kafka.TopicPartition]log.Split{}, s.space.RewriteRoom()
	for id, start := range starts {
		p := s.Partition(id)
		if p == nil {
			continue
		}
		l, err := p.opened()
		if err != nil {
			continue
		}
		if split, err := l.SplitAt(max(start, l.LogStart())); err == nil {
			splits[id] = split
			room += split.Whole
		}
	}
	smaller := func(a, b kafka.TopicPartition) int {
		return cmp.Or(cmp.Compare(splits[a].Kept, splits[b].Kept), a.Compare(b))
	}
	reliefs := map[kafka.TopicPartition]Relief{}
	for _, id := range slices.SortedFunc(maps.Keys(splits), smaller) {
		split := splits[id]
		switch {
		case split.Kept > max(room, 0):
			reliefs[id] = Relief{Freed: split.Whole, Stuck: split.Deleted}
		case worthRewriting(split):
			reliefs[id] = Relief{Freed: split.Whole + split.Deleted}
			room += split.Deleted
		default:
			reliefs[id] = Relief{Freed: split.Whole + split.Deleted, Late: split.Deleted >= rewriteBytesMin}
		}
	}
	return reliefs
}
