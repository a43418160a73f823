package tier

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

// transactionMargin allows for clock skew between nodes, and for transactions that outlast their
// timeout.
const transactionMargin = time.Minute

// undecided returns the transactions that are open at an offset. None is older than
// transaction.max.timeout.ms, so it reads objects backwards only that far. It takes the age of an
// object from its transaction markers, because producers can give records any timestamp.
func (p *forkedPartition) undecided(ctx context.Context, end kafka.Offset) ([]format.Undecided, error) {
	var objects []format.Object
	for o, err := range p.objects(ctx, math.MinInt64) {
		if err != nil {
			return nil, err
		}
		if o.Start >= end {
			break
		}
		if o.Transactions {
			objects = append(objects, o)
		}
	}
	c := p.m.o.Config.Load()
	longest := (c.Transactions.MaxTimeout + transactionMargin).Milliseconds()
	topic, _ := c.ResolveTopic(p.f.Source.Config) // has defaults for unknown keys
	// No open transaction began before from. The margin is wide because the record at end may have
	// a timestamp in the future, or its upload may have waited for a transaction.
	from := max(min(p.f.Before, p.m.now().UnixMilli())-2*longest, 0) - topic.TimestampAfterMaxMillis
	open, endedLater := map[kafka.ProducerID]kafka.Offset{}, map[kafka.ProducerID]int64{}
	for _, o := range slices.Backward(objects) {
		begun, ended, err := p.transactions(ctx, &o, end)
		if err != nil {
			return nil, err
		}
		before := int64(math.MaxInt64) // earlier objects were written before this time
		for _, at := range ended {
			from, before = max(from, at-longest), min(before, at)
		}
		if len(begun)+len(ended) == 0 { // a repaired manifest marks all objects as having transactions
			info, err := p.m.o.Bucket.Stat(ctx, o.Key)
			if err != nil {
				return nil, err
			}
			before = info.Modified.UnixMilli()
		}
		maps.DeleteFunc(begun, func(id kafka.ProducerID, _ kafka.Offset) bool { _, ok := endedLater[id]; return ok })
		maps.Copy(open, begun)
		maps.Copy(endedLater, ended)
		if before < from {
			break
		}
	}
	var all []format.Undecided
	for _, id := range slices.Sorted(maps.Keys(open)) {
		all = append(all, format.Undecided{Producer: id, First: open[id]})
	}
	return all, nil
}

// transactions reads an object up to an offset. It returns the first offset of each transaction
// that has no marker there, and the time of each producer's last marker.
func (p *forkedPartition) transactions(ctx context.Context, o *format.Object, end kafka.Offset) (open map[kafka.ProducerID]kafka.Offset,
	ended map[kafka.ProducerID]int64, err error) {
	open, ended = map[kafka.ProducerID]kafka.Offset{}, map[kafka.ProducerID]int64{}
	for batch, err := range p.batches(ctx, o, math.MinInt64) {
		if err != nil {
			return nil, nil, err
		}
		if batch.BaseOffset() >= end {
			break
		}
		switch _, began := open[batch.ProducerID()]; {
		case batch.Control():
			delete(open, batch.ProducerID())
			ended[batch.ProducerID()] = batch.MaxTimestamp()
		case batch.Transactional() && !began:
			open[batch.ProducerID()] = batch.BaseOffset()
		}
	}
	return open, ended, nil
}
