package publish

import (
	"context"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// A round with many records uploads several packs at once, and confirms them in order. They arrive
// in any order, and a crash may leave any of them out. But readers trust the ends in a node's
// newest pack. So a pack that has company states only the ends of the packs that were confirmed
// before it began, and an empty pack closes the round.
//
// Suppose that offsets below 100 are stored, and four packs have 100 to 199, 200 to 299, and so on.
// All four state the end 100. If the node dies without the second one, a restore takes the first
// and ignores the third and fourth: nobody was promised their records, so nothing counts as
// missing.
//
// Without compat.Lineages, one order of arrival does matter. A reader then takes an earlier
// leader's records up to where the next leader's begin. Without that leader's first pack it would
// take too many, which an unclean election may have replaced. So a partition's first pack in a
// leader epoch is stored before its second begins.

const (
	// packsAtOnce is the largest number of packs that a node uploads at the same time.
	packsAtOnce = 4
	// slowPack is the duration of an upload from which the bandwidth is taken to be the limit. More
	// uploads would then gain nothing, and would delay the next round.
	slowPack = 5 * time.Second
)

// flight is the packs of a round that are being uploaded.
type flight struct {
	r      *Publisher
	ctx    context.Context
	cancel context.CancelFunc
	millis int64     // when the round began
	packs  []*upload // oldest first
	sent   int
}

// upload is a pack on its way to the bucket.
type upload struct {
	writer *format.PackWriter
	key    string
	size   int64
	before int64 // the time of the previous pack
	group  *group
	ends   []format.PackEnd           // what the pack states
	adds   map[*progress]kafka.Offset // the end of each partition's records in the pack

	done chan struct{} // closed once the following fields are set
	took time.Duration
	err  error
}

func (r *Publisher) newFlight(ctx context.Context, millis int64) *flight {
	ctx, cancel := context.WithCancel(ctx)
	return &flight{r: r, ctx: ctx, cancel: cancel, millis: millis}
}

// width returns how many packs may be uploaded at once.
func (f *flight) width() int {
	c := f.r.o.Config.Load()
	limited := float64(c.RemoteCopyBytesPerSecond)*slowPack.Seconds() < packsAtOnce*packBytes
	if f.r.slow || limited || !f.r.o.Metadata.Image().Has(compat.ConcurrentPacks) {
		return 1
	}
	return min(packsAtOnce, c.Memory.Count(2*packsAtOnce, 1))
}

// next waits until another pack may begin, and returns it without records.
func (f *flight) next() (*upload, error) {
	for len(f.packs) >= f.width() {
		if err := f.confirmOldest(); err != nil {
			return nil, err
		}
	}
	u := &upload{writer: &format.PackWriter{}, adds: map[*progress]kafka.Offset{}, done: make(chan struct{})}
	if n := len(f.r.writers); n > 0 {
		u.writer = f.r.writers[n-1]
		f.r.writers = slices.Delete(f.r.writers, n-1, n)
		u.writer.Reset()
	}
	return u, nil
}

// send starts the upload of a pack. last is true if the round has no further records. stated is
// true if the pack was written alone: it is then stored, and its ends include its own records.
func (f *flight) send(u *upload, last bool) (stated bool, err error) {
	for slices.ContainsFunc(f.packs, u.follows) {
		if err := f.confirmOldest(); err != nil {
			return false, err
		}
	}
	r := f.r
	alone := len(f.packs) == 0 && (last || f.width() == 1)
	r.mu.Lock()
	if alone {
		u.ends = r.endsLocked(u.adds)
	} else {
		u.ends = r.endsLocked(nil)
	}
	r.mu.Unlock()
	u.group = r.group()
	u.before = r.last
	r.last = max(r.last+1, f.millis) // advance even after a failure, because the pack may exist
	content, err := u.writer.Finish(r.place.cluster, r.o.Broker, r.last, u.ends)
	if err != nil {
		return false, err
	}
	u.key = format.PackKey(r.place.directory, r.place.cluster, r.o.Broker, r.last)
	u.size = int64(len(content))
	u.group.last = r.last
	u.group.records = u.group.records || u.writer.Len() > 0
	f.packs = append(f.packs, u)
	f.sent++
	go f.create(u, content)
	if !alone {
		return false, nil
	}
	return true, f.drain()
}

// follows reports whether an earlier pack may be the first of a leader epoch for one of u's
// partitions.
func (u *upload) follows(earlier *upload) bool {
	for x := range u.adds {
		if _, both := earlier.adds[x]; both && x.packedIn != x.epoch {
			return true
		}
	}
	return false
}

func (f *flight) create(u *upload, content []byte) {
	defer close(u.done)
	o := &f.r.o
	began := o.Clock.Now()
	u.err = contain.Do(func() error {
		return o.Bucket.Create(f.ctx, u.key, newPaced(f.ctx, content, o.Uploads.Pace), u.size)
	})
	u.took = o.Clock.Now().Sub(began)
}

// drain confirms all packs.
func (f *flight) drain() error {
	for len(f.packs) > 0 {
		if err := f.confirmOldest(); err != nil {
			return err
		}
	}
	return nil
}

// confirmOldest waits for the oldest pack, and advances its partitions.
func (f *flight) confirmOldest() error {
	r := f.r
	u := f.packs[0]
	<-u.done
	f.packs = f.packs[1:]
	r.writers = append(r.writers, u.writer)
	if u.size > packBytes/2 {
		r.slow = u.took > slowPack
	}
	if u.err != nil {
		r.empty = false // so the previous pack stays; leftover packs are deleted with their group
		return fmt.Errorf("write a pack: %w", u.err)
	}
	r.mu.Lock()
	for x, end := range u.adds {
		u.group.need(x.id, end)
		x.end = end
		x.packedIn = x.epoch
	}
	for _, e := range u.ends {
		if e.End > 0 {
			r.mu.partitions[e.Partition].stated = e
		}
	}
	r.mu.packs++
	r.mu.bytes += int64(u.writer.Len())
	r.mu.Unlock()
	if u.writer.Len() > 0 {
		r.audit.expect(u.key, u.size)
	}
	if r.empty && !saysLess(u.ends, r.ends) {
		r.over = append(r.over, format.PackKey(r.place.directory, r.place.cluster, r.o.Broker, u.before))
	}
	r.empty = u.writer.Len() == 0
	r.ends = u.ends
	return nil
}

// close gives up the packs after a failed one, and releases the memory of a burst that is over.
func (f *flight) close() {
	f.cancel()
	for _, u := range f.packs {
		<-u.done
	}
	r := f.r
	if n := len(r.writers); f.sent == 1 && n > 0 {
		w := r.writers[n-1]
		r.writers = nil
		if w.Cap() <= packBytes/4 || w.Len() >= packBytes/16 {
			r.writers = append(r.writers, w)
		}
	}
}
