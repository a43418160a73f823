package publish

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
)

// When the backup begins, the logs have many records that the copies lack. In packs these would be
// uploaded twice, and the deletion of a topic would have to wait for the second upload. So the
// leader closes the open segments, and its packs continue where those end. It does so once for each
// partition, or it would chase a busy producer forever.
//
// A cluster that has replaced another one does not do that. A restore cannot always read the other
// cluster's packs too (restore/earlier.go), so an empty pack could leave the backlog in no backup.
//
// This must not delay new records. So it applies only to topics from before this node began to
// publish, and only where nothing holds up the segments' upload. And the wait has a limit, because
// segments are uploaded one after the other, whereas packs serve all partitions in turn: a small
// topic must not stay without a backup for the hours that the large ones take.

const (
	// backlogMin is the smallest backlog of a partition that is worth an object of its own.
	backlogMin = 256 << 10
	// backlogWait is how long packs wait for the copy to get a backlog.
	backlogWait = 30 * time.Second
)

// leaveBacklogs sets progress.backlogEnd for the partitions whose packs have yet to begin.
// published has their ranges in earlier packs.
func (r *Publisher) leaveBacklogs(img *metadata.Image, unknown []*progress,
	published map[kafka.TopicPartition][]format.PackEnd) {
	if r.place.directory != r.place.cluster {
		return
	}
	ends := map[*progress]kafka.Offset{}
	var total int64
	for _, x := range unknown {
		topic := img.TopicByID(x.id.Topic)
		packed := slices.ContainsFunc(published[x.id], func(e format.PackEnd) bool { return e.End > 0 })
		switch {
		case x.backlogEnd > 0:
			held := r.now().Sub(x.backlogLeft).Abs() >= backlogWait || r.o.Uploads.Obstacle(x.id.Topic) != nil
			if !x.copied || max(x.tier.End, x.logStart) >= x.backlogEnd || held {
				x.backlogEnd = kafka.NoOffset
			}
		case x.backlogEnd == 0 && x.copied && !packed && topic != nil && topic.ConfigOffset <= r.resumed:
			if end, size := x.backlog(); size >= backlogMin {
				ends[x] = end
				total += size
			}
		}
	}
	for _, x := range unknown {
		// A backlog that fits into one pack is saved sooner that way.
		if ends[x] > 0 && total > packBytes && r.o.Uploads.Upload(x.id) == nil {
			x.backlogEnd = ends[x]
			x.backlogLeft = r.now()
		}
	}
	r.backlogs = lists.Filter(unknown, func(x *progress) bool { return x.backlogEnd > 0 })
}

// backlog returns the end and the size of the records that the log's copy lacks; zero if their
// upload might have to wait for a cut or for followers, or if the packs wait for the copy anyway.
func (x *progress) backlog() (end kafka.Offset, size int64) {
	l, err := x.p.Log()
	if err != nil || l.HasMarkers() {
		return 0, 0
	}
	bounds, err := x.p.Bounds(x.epoch)
	if err != nil {
		return 0, 0
	}
	if stable, err := x.p.LastStable(x.epoch); err != nil || stable < bounds.LogEnd {
		return 0, 0
	}
	from := max(x.tier.End, bounds.LocalStart)
	if packState(l, bounds.LocalStart, from, true) != coverage.Current {
		return 0, 0
	}
	return bounds.LogEnd, l.SizeFrom(from)
}

// backlogsCopied reports, once, that the copies have all backlogs, so that a round should begin.
func (r *Publisher) backlogsCopied() bool {
	img := r.o.Metadata.Image()
	waits := func(x *progress) bool { return img.PublishedTier(x.id).End < x.backlogEnd }
	if len(r.backlogs) == 0 || slices.ContainsFunc(r.backlogs, waits) {
		return false
	}
	r.backlogs = nil
	return true
}
