package publish

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
)

// packBytes is the size at which a pack (format.Pack) ends and the next one begins. It leaves room
// for a last batch and the index within one PUT request: stores write the data of multipart uploads
// twice.
const packBytes = bucket.PartSize * 3 / 4

// publish writes packs until they have all records that were committed when the round began. If
// this node leads any partition, it writes at least one pack, from which a standby measures its
// lag. complete is false if some partition could not be published fully.
func (r *Publisher) publish(ctx context.Context, began time.Time) (complete bool, err error) {
	r.mu.Lock()
	led := r.sortedLocked(func(x *progress) bool { return x.p != nil })
	r.mu.Unlock()
	if len(led) == 0 {
		return true, nil
	}
	complete = true
	for _, x := range led {
		x.unread = false
		x.target = x.high
		if !x.known() {
			x.target = x.end
		}
		complete = complete && x.known() && x.high >= x.inherited && r.o.Backups.Deletable() >= x.since
	}
	defer r.o.Uploads.BeginWrites()()
	f := r.newFlight(ctx, wall.Stamp(r.o.Clock, began))
	defer f.close()
	for turn := 0; ; {
		u, err := f.next()
		if err != nil {
			return false, err
		}
		// The backlog of a topic without tiered storage may take hours. End the round, so that the
		// other partitions do not wait for their next round.
		if f.sent > 0 && r.now().Sub(began).Abs() > stepMax+r.interval() {
			for _, x := range behind(led) {
				if x.copied {
					x.giveUp()
				}
			}
		}
		turn = r.fill(u, behind(led), turn)
		last := len(behind(led)) == 0
		stated, err := f.send(u, last)
		if err == nil && last {
			err = f.drain() // the next pack, if one is needed, only states the ends
		}
		if err != nil {
			return false, err
		}
		if last && stated {
			return complete && !slices.ContainsFunc(led, func(x *progress) bool { return x.unread }), nil
		}
	}
}

// behind returns the partitions that still have records to add to the next pack.
func behind(led []*progress) []*progress {
	return lists.Filter(led, func(x *progress) bool { return x.next < x.target })
}

// giveUp leaves the rest of a partition's records to the next round.
func (x *progress) giveUp() {
	x.target = x.next
	x.unread = true
}

// fill fills a pack round-robin, so that no partition waits for a busier one. It begins with
// waiting[turn], and returns the turn for the next pack.
func (r *Publisher) fill(u *upload, waiting []*progress, turn int) int {
	if turn >= len(waiting) {
		turn = 0
	}
	// A pack is sorted, so it cannot wrap around: the rest of the partitions share all of it.
	share := packBytes / max(len(waiting)-turn, 1)
	for ; turn < len(waiting) && u.writer.Len() < packBytes; turn++ {
		x := waiting[turn]
		from := x.next
		if err := r.add(u.writer, x, min(share, packBytes-u.writer.Len())); err != nil {
			x.giveUp()
			r.warn(x, err)
		}
		if x.next > from {
			u.adds[x] = x.next
		}
	}
	return turn
}

// add adds about n bytes of a partition to the next pack. After an error, the pack may have some of
// these bytes.
func (r *Publisher) add(w *format.PackWriter, x *progress, n int) error {
	l, err := x.p.Log()
	if err == nil {
		err = x.p.Intact()
	}
	if err != nil {
		return err
	}
	var from format.PackSource = l
	if x.copied {
		from = copiedLog{l, r, x}
	}
	eraser := format.Eraser{List: r.o.Metadata.Image().Erased(x.id), Filter: record.Filter{Codecs: r.o.Codecs}}
	from = eraser.Batches(from)
	for before := w.Len(); x.next < x.target && w.Len()-before < max(n, 1); {
		next, err := w.Add(from, x.id, x.epoch, x.next, x.target, max(n-(w.Len()-before), 1))
		if errors.Is(err, kafka.ErrOffsetOutOfRange) { // the records were deleted meanwhile
			r.setState(x, coverage.Unknown)
		}
		if err != nil {
			return err
		}
		if next == x.next { // there are no records up to the high watermark
			x.target = x.next
		}
		x.next = next
	}
	return nil
}

func (r *Publisher) warn(x *progress, err error) {
	if errors.Is(err, errAwaitsCopy) { // Protection already reports this condition
		return
	}
	if r.o.Metadata.Image().Partition(x.id) == nil { // the topic was deleted during the round
		return
	}
	if suppressed, ok := r.quiet.Allow("log "+x.id.String(), r.now()); ok {
		r.log.Warn("cannot publish a partition; retrying", "topic", x.p.Topic(), "partition", x.id.Partition, "error", err, "suppressed", suppressed)
	}
}

// endsLocked returns the partition ends to write into the next pack, sorted by partition: those of
// the confirmed packs, or the later ones in adds.
func (r *Publisher) endsLocked(adds map[*progress]kafka.Offset) (ends []format.PackEnd) {
	for _, x := range r.sortedLocked(func(x *progress) bool { return x.known() || x.p != nil }) {
		if x.known() || x.state == coverage.AwaitsCopy && x.end > x.tier.End { // a restore still needs the earlier packs
			ends = append(ends, x.packEnd(max(x.end, adds[x])))
		} else { // this entry tells readers that records may be missing
			ends = append(ends, format.PackEnd{Partition: x.id, LeaderEpoch: x.epoch, LogStart: x.logStart,
				HighWatermark: max(x.high, 1), Lineage: x.recentLineage()})
		}
	}
	return ends
}

// paced is a reader that keeps to the rate limit of uploads.
type paced struct {
	*bytes.Reader
	ctx  context.Context
	pace func(ctx context.Context, n int64) error
}

func newPaced(ctx context.Context, content []byte, pace func(context.Context, int64) error) *paced {
	return &paced{bytes.NewReader(content), ctx, pace}
}

// paceStep is how many bytes are read at once.
const paceStep = 256 << 10

func (p *paced) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b[:min(len(b), paceStep)])
	if waited := p.pace(p.ctx, int64(n)); waited != nil {
		return 0, waited
	}
	return n, err
}

// deleteOver deletes packs without records that newer packs have superseded. Call it only after
// confirming that this cluster still owns the directory: a cluster that takes over later then sees
// the newer packs.
func (r *Publisher) deleteOver(ctx context.Context) {
	if len(r.over) == 0 {
		return
	}
	err := assertSuperseded(r.over, r.last)
	if err == nil {
		err = r.o.Bucket.Delete(ctx, r.over...)
	}
	if err != nil && !errors.Is(err, bucket.ErrNotFound) {
		r.log.Debug("cannot delete packs without records; a later deletion removes them", "error", err)
	}
	r.over = nil
}

// saysLess reports whether some partition was fully published in the previous pack, but is not in
// the new one. A standby then still needs the previous pack, as proof that transactions are
// complete up to its time.
func saysLess(now, before []format.PackEnd) bool {
	for _, old := range before {
		i, found := slices.BinarySearchFunc(now, old.Partition, func(e format.PackEnd, id kafka.TopicPartition) int { return e.Partition.Compare(id) })
		if found && old.End == old.HighWatermark && now[i].End < now[i].HighWatermark {
			return true
		}
	}
	return false
}
