package search

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/replica"
)

// errBucket means that the next step needs data that has not arrived from the bucket yet.
var errBucket = errors.New("the bucket has not answered in time")

const (
	// bucketRetry is the interval at which a read from the bucket is repeated if no signal arrives.
	bucketRetry = time.Second
	// bucketPatience is how long an unresponsive bucket may delay the work on local records.
	bucketPatience = 5 * time.Second
	// lookUpExtra is how long a repeated look-up of a timestamp in the bucket may run past the
	// request's time limit. It is less than patience, the time that the calling node waits for an
	// answer.
	lookUpExtra = 3 * time.Second
)

// awaitRecords waits until a pending read is worth repeating.
func awaitRecords(ctx context.Context, c clock.Clock, wake <-chan struct{}) error {
	if !pace.SleepOrWake(ctx, c, bucketRetry, wake) {
		return errBucket
	}
	return nil
}

// atOnce returns a cancelled context. With it, a log answers only from its caches, and does not
// wait for the bucket.
func atOnce(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

// await runs f, which may wait for the bucket until the request's time is up. It releases the
// scan's reader meanwhile, for other searches.
func (c *scan) await(f func(context.Context) error) error {
	if !c.patient {
		return errBucket
	}
	c.release()
	err := f(c.soon)
	if !c.take() {
		c.waited = true
		return errBucket
	}
	return err
}

// narrow moves the start of the range to the first record with a timestamp of at least
// Request.Since.
func (c *scan) narrow(ctx context.Context) error {
	first, err := c.log.OffsetForTimestamp(ctx, c.ask.Since, replica.ReadCommitted, kafka.NoLeaderEpoch)
	if err != nil {
		return err
	}
	p := &c.part
	if first.Offset < 0 {
		p.From, c.answer.From = p.To, c.answer.To
	} else {
		p.From = max(p.From, first.Offset)
		p.To, c.answer.From = max(p.To, p.From), p.From
	}
	c.wide = false
	return nil
}

// narrowOnDisk finds the first local record with a timestamp of at least Request.Since. Timestamps
// are not ordered, so the bucket may have such records too.
func (c *scan) narrowOnDisk() error {
	disk, err := c.log.Log()
	if err != nil {
		return err
	}
	first, found, err := disk.OffsetForTimestamp(c.ask.Since, c.part.To)
	if err != nil {
		return err
	}
	o, err := c.log.Snapshot(kafka.NoLeaderEpoch) // take the snapshot afterwards: files may have been deleted meanwhile
	if err != nil {
		return err
	}
	if !found {
		first.Offset = c.part.To
	}
	c.local, c.first = o.LocalStart, max(first.Offset, o.LocalStart)
	return nil
}

// narrowInBucket calls narrow once the scan has reached the records in the bucket. If the bucket
// cannot answer, its part of the range is left out.
func (c *scan) narrowInBucket() error {
	if !c.ask.Oldest {
		c.part.To = max(c.part.From, min(c.part.To, c.local))
	}
	err := c.await(func(soon context.Context) error {
		// Allow more time on a retry: unlike a download, the look-up restarts in each call.
		if c.s.outages.has(c.part.id()) {
			return c.narrow(c.late)
		}
		return c.narrow(soon)
	})
	if err == nil || errors.Is(err, errBucket) || errors.Is(err, kafka.ErrOffsetNotAvailable) || moved(err) {
		return err
	}
	c.skipBucket(err.Error())
	return nil
}

// skipBucket reports the part of the range that is only in the bucket as missing, and removes it
// from the remaining range.
func (c *scan) skipBucket(reason string) {
	p := &c.part
	if end := min(p.To, c.local); p.From < end {
		c.answer.Missing = append(c.answer.Missing, Missing{Partition: p.Partition, From: p.From, To: end, Reason: reason})
		p.From = end
	}
	if c.wide {
		p.From, c.wide = max(p.From, min(c.first, p.To)), false
	}
}

// outages adds up, for each partition, how long searches have waited for the bucket without result.
//
// A call to a leader lasts one second, which is too short to tell a slow bucket from one that is
// down. Yet a search for the oldest records starts in the bucket, and would never reach the local
// records during an outage. So the waits of consecutive calls are summed. After 5 s
// (bucketPatience) the scan reports the bucket's part as missing and goes on with the disk.
type outages struct {
	mu   contain.Mutex
	byID map[kafka.TopicPartition]outage
}

type outage struct {
	waited time.Duration
	last   time.Time
}

func (o *outages) has(id kafka.TopicPartition) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, known := o.byID[id]
	return known
}

// outageGap is the time without a wait after which an outage is forgotten. It is longer than the
// time between two calls of one search.
const outageGap = 2 * patience

// judge records how long a finished call has waited for the bucket. If the bucket has delivered
// nothing for too long, judge makes the scans continue without it.
func (o *outages) judge(scans []scan, began, now time.Time) {
	waited, delivered := false, false
	for i := range scans {
		waited, delivered = waited || scans[i].waited, delivered || scans[i].delivered
	}
	if !waited && !delivered {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.byID, func(_ kafka.TopicPartition, a outage) bool { return now.Sub(a.last) > outageGap })
	for i := range scans {
		c := &scans[i]
		id := c.part.id()
		if delivered {
			delete(o.byID, id)
		}
		if delivered || !errors.Is(c.err, errBucket) {
			continue
		}
		a := o.byID[id]
		a.waited += min(now.Sub(began), now.Sub(a.last)) // searches may wait at the same time
		o.byID[id] = outage{a.waited, now}
		// The download may just be slow. Abandon it only if it blocks the search of local records.
		if a.waited >= bucketPatience && (c.wide || c.ask.Oldest && c.part.To > c.local) {
			c.skipBucket(fmt.Sprintf("the bucket has not answered for %v", bucketPatience))
		}
	}
}
