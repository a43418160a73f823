package tier

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// A log does not say when a record was written, so a fork goes by the producers' timestamps. If
// older ones follow the first that reaches Fork.Before, one producer's clock is ahead or another's
// is behind. The object's age can settle that. It does not count by itself, because the clock of
// the bucket may be wrong too.

const (
	// clockSlack is the difference of two times up to which neither clock counts as wrong.
	clockSlack = time.Minute
	// lookAheadBytes is how much is searched for older timestamps.
	lookAheadBytes = format.IndexStep
)

// search is like find, but uses the tier and manifest that are already loaded.
func (p *forkedPartition) search(ctx context.Context) (end kafka.Offset, found bool, err error) {
	for o, err := range p.objects(ctx, p.f.Before) {
		if err != nil {
			return 0, false, err
		}
		if o.MaxTimestamp < p.f.Before {
			continue
		}
		if end, p.skewed, err = p.searchObject(ctx, &o); err != nil {
			return 0, false, err
		}
		if end == kafka.NoOffset {
			continue
		}
		early, err := p.uploadedEarlier(ctx, &o)
		if err != nil {
			return 0, false, err
		}
		if !early || !p.skewed { // one sign alone does not say which clock is wrong
			p.skewed = p.skewed || early
			return end, true, nil
		}
		p.earlier, p.skewed = max(p.earlier, o.End), false
	}
	return p.tier.End, false, nil
}

// searchObject returns the offset of the first batch whose timestamp reaches Fork.Before; NoOffset
// if there is none. skewed is true if much older timestamps follow it.
func (p *forkedPartition) searchObject(
	ctx context.Context, o *format.Object,
) (end kafka.Offset, skewed bool, err error) {
	start := max(p.tier.Start, p.earlier)
	end = kafka.NoOffset
	read := 0
	for batch, err := range p.batches(ctx, o, p.f.Before) {
		switch {
		case err != nil && end == kafka.NoOffset:
			return end, false, err
		case err != nil, read >= lookAheadBytes: // the fork needs nothing after its end
			return end, false, nil
		case batch.Count() == 0, batch.NextOffset() <= start, batch.MaxTimestamp() < 0 && end != kafka.NoOffset:
		case end == kafka.NoOffset:
			if batch.MaxTimestamp() >= p.f.Before {
				end = max(batch.BaseOffset(), start)
			}
		case batch.MaxTimestamp() < p.f.Before-clockSlack.Milliseconds():
			return end, true, nil
		}
		if end != kafka.NoOffset && batch.BaseOffset() > end {
			read += len(batch)
		}
	}
	return end, false, nil
}

// uploadedEarlier reports whether the bucket had an object well before Fork.Before.
func (p *forkedPartition) uploadedEarlier(ctx context.Context, o *format.Object) (bool, error) {
	info, err := p.m.o.Bucket.Stat(ctx, o.Key)
	if errors.Is(err, bucket.ErrNotFound) { // it was rebuilt from packs
		return false, nil
	}
	if err != nil || info.Modified.IsZero() {
		return false, err
	}
	return info.Modified.Add(wall.Behind(p.m.o.Clock)+clockSlack).UnixMilli() < p.f.Before, nil
}
