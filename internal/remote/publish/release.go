package publish

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/coverage"
)

// The metadata alone cannot free every pack. Suppose that node 1 has published offsets 0 to 20 of a
// quiet partition, which node 2 now leads. The records may sit in node 2's active segment for days.
// They may also have been deleted, or truncated in an unclean election, and then no segment object
// will ever have them. So after uploadAge, node 1 asks node 2 to release the packs. Node 2 closes
// the segment if it has such records, and answers with the range of its log. Without an answer,
// the packs stay.

// extent is a range of a partition's offsets: in a request, the end of the packs; in an answer, the
// leader's log.
type extent struct {
	Topic       kafka.TopicID     `json:"topic"`
	Partition   int32             `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch `json:"leaderEpoch"` // only the leader of this epoch answers
	Start       kafka.Offset      `json:"start,omitempty"`
	End         kafka.Offset      `json:"end"`
}

func (e extent) id() kafka.TopicPartition {
	return kafka.TopicPartition{Topic: e.Topic, Partition: e.Partition}
}

// released has the leaders' answers. They hold only for packs that were written before the request.
type released struct {
	partitions map[kafka.TopicPartition]coverage.Coverage
	more       bool // a leader has more segments to close than uploadsAtOnce
}

func (a released) frees(id kafka.TopicPartition, end kafka.Offset) bool {
	c, ok := a.partitions[id]
	return ok && !c.Needs(end)
}

// drop removes the ends of the partitions that do not need the packs.
func (a released) drop(ends map[kafka.TopicPartition]kafka.Offset) { maps.DeleteFunc(ends, a.frees) }

// releaseOld asks the leaders to release the packs that are older than uploadAge.
func (r *Publisher) releaseOld(ctx context.Context) {
	now := r.now()
	if now.Sub(r.releasedAt).Abs() < cleanPause {
		return
	}
	old := newGroup(0, 0)
	for _, o := range r.orphans {
		for id, end := range o.ends {
			old.need(id, end)
		}
	}
	for _, g := range r.groups {
		if now.Sub(time.UnixMilli(g.first)) >= uploadAge {
			for id, end := range g.needs {
				old.need(id, end)
			}
		}
	}
	answers := r.release(ctx, old.needs)
	if !answers.more {
		r.releasedAt = now
	}
	for _, g := range r.groups {
		answers.drop(g.needs)
	}
	// The next packs must not say that the bucket has the freed records.
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.mu.partitions, func(id kafka.TopicPartition, x *progress) bool {
		return x.p == nil && answers.frees(id, x.end)
	})
}

// release asks the leaders about those partitions whose tiers do not reach the ends.
func (r *Publisher) release(ctx context.Context, ends map[kafka.TopicPartition]kafka.Offset) released {
	img := r.o.Metadata.Image()
	requests := map[kafka.BrokerID][]extent{}
	for _, id := range slices.SortedFunc(maps.Keys(ends), kafka.TopicPartition.Compare) {
		if covered(img, id, ends[id]) || img.EndingBackup(id) != nil {
			continue
		}
		if p := img.Partition(id); p.Leader != kafka.NoLeader {
			e := extent{Topic: id.Topic, Partition: id.Partition, LeaderEpoch: p.LeaderEpoch, End: ends[id]}
			requests[p.Leader] = append(requests[p.Leader], e)
		}
	}
	result := released{partitions: map[kafka.TopicPartition]coverage.Coverage{}}
	for _, leader := range slices.Sorted(maps.Keys(requests)) {
		limited, cancel := context.WithTimeout(ctx, noticeMax)
		a := r.call(limited, leader, &step{Name: stepRelease, Extents: requests[leader]})
		cancel()
		result.more = result.more || a.More
		for _, e := range a.Extents {
			c := coverageOf(img, e.id())
			c.Log = &coverage.Log{Start: e.Start, End: e.End}
			result.partitions[e.id()] = c
			if end := ends[e.id()]; end > e.End && !c.Needs(end) {
				r.log.Warn("the partition has lost records, as after an unclean election; they will be deleted from the bucket too",
					"topic", img.TopicByID(e.Topic).Name, "partition", e.Partition, "from", int64(e.End), "to", int64(end))
			}
		}
	}
	return result
}

// answerRelease returns the ranges of the requested logs that this node leads, and starts the
// uploads that the packs wait for.
func (r *Publisher) answerRelease(request []extent) *answer {
	partitions := map[kafka.TopicPartition]Partition{}
	for p := range r.o.Partitions {
		partitions[p.ID()] = p
	}
	a := &answer{}
	closed := 0
	for _, e := range request {
		p := partitions[e.id()]
		if p == nil || r.o.Uploads.AwaitsCutOff(e.id()) {
			continue
		}
		bounds, err := p.Bounds(e.LeaderEpoch)
		if err != nil { // another node leads the partition
			continue
		}
		a.Extents = append(a.Extents, extent{e.Topic, e.Partition, e.LeaderEpoch, bounds.LogStart, bounds.LogEnd})
		c := coverageOf(r.o.Metadata.Image(), e.id())
		c.Log = &coverage.Log{Start: bounds.LogStart, End: bounds.LogEnd}
		switch {
		case !c.Needs(e.End), e.End <= bounds.LocalStart: // records that have left the disk are behind a pin
		case closed == uploadsAtOnce:
			a.More = true
		case r.upload(p, min(e.End, bounds.LogEnd)-1):
			closed++
		}
	}
	return a
}

// upload starts the upload of a partition's active segment if it has the offset, and reports
// whether it did. Closed segments and marked records are uploaded without a request.
func (r *Publisher) upload(p Partition, offset kafka.Offset) bool {
	l, err := p.Log()
	if err == nil {
		if _, closed, _ := l.SealedFrom(offset); closed { // after an error, closing is tried
			return false
		}
		err = r.o.Uploads.Upload(p.ID())
	}
	if err == nil {
		return true
	}
	if suppressed, ok := r.quiet.Allow("close", r.now()); ok {
		r.log.Warn("cannot close a segment for its upload; retrying", "topic", p.Topic(), "partition", p.ID().Partition, "error", err, "suppressed", suppressed)
	}
	return false
}
