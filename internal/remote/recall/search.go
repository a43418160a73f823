package recall

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/format"
)

// OffsetForTimestamp implements replica.Remote. It reads only the batches of single index entries
// (format.Interval), and does not put them into the cache: a client may ask for thousands of
// partitions and read none.
func (r *Reader) OffsetForTimestamp(ctx context.Context, l replica.RemoteLog, millis int64, from, limit kafka.Offset) (kafka.TimestampOffset, bool, error) {
	if millis == replica.TimestampMax {
		return r.newest(ctx, l, from, limit)
	}
	for o, err := range r.objects(ctx, l, from, millis) {
		if err != nil {
			return kafka.TimestampOffset{}, false, err
		}
		if o.Start >= limit {
			break
		}
		found, ok, err := r.searchObject(ctx, o, millis, from)
		if err != nil || ok {
			return found, ok && found.Offset < limit, err
		}
	}
	return kafka.TimestampOffset{}, false, nil
}

// newest returns the first record with the largest timestamp. An object whose records were all
// erased keeps its timestamp in the manifest, for retention, so only its index tells the truth.
func (r *Reader) newest(
	ctx context.Context, l replica.RemoteLog, from, limit kafka.Offset,
) (found kafka.TimestampOffset, ok bool, err error) {
	millis, err := r.maxTimestamp(ctx, l, from)
	if err != nil || millis == record.NoTimestamp {
		return found, false, err
	}
	if found, ok, err = r.OffsetForTimestamp(ctx, l, millis, from, limit); err != nil || ok {
		return found, ok, err
	}
	var all []*format.Object
	for o, err := range r.objects(ctx, l, from, 0) {
		if err != nil {
			return found, false, err
		}
		all = append(all, o)
	}
	slices.SortFunc(all, func(a, b *format.Object) int { return cmp.Compare(b.MaxTimestamp, a.MaxTimestamp) })
	for _, o := range all {
		s, err := r.segment(ctx, o)
		if err != nil {
			return found, false, err
		}
		if s.MaxTimestamp >= 0 {
			return r.OffsetForTimestamp(ctx, l, o.MaxTimestamp, from, limit)
		}
	}
	return found, false, nil
}

// segment waits for the index of an object.
func (r *Reader) segment(ctx context.Context, o *format.Object) (s *format.Segment, err error) {
	err = r.await(ctx, func(wake chan<- struct{}) (err error) {
		s, err = r.loader.segment(o, wake)
		return err
	})
	return s, err
}

// maxTimestamp returns the largest timestamp of the objects with records from an offset on;
// NoTimestamp if there is none.
func (r *Reader) maxTimestamp(ctx context.Context, l replica.RemoteLog, from kafka.Offset) (int64, error) {
	latest := int64(record.NoTimestamp)
	err := r.await(ctx, func(wake chan<- struct{}) error {
		_, err := r.catalog.object(l, l.Tier.End-1, wake) // loads the manifest that lists all objects
		return err
	})
	h, ok := r.catalog.heads.get(l.Partition)
	if err != nil || !ok {
		return latest, err
	}
	for _, o := range h.manifest.Older {
		if o.End > from {
			latest = max(latest, o.MaxTimestamp)
		}
	}
	for i := range h.manifest.Objects {
		if o := &h.manifest.Objects[i]; o.End > from {
			latest = max(latest, o.MaxTimestamp)
		}
	}
	return latest, nil
}

// objects yields the objects of a tier from an offset on that may have records with a timestamp of
// at least millis.
func (r *Reader) objects(ctx context.Context, l replica.RemoteLog, from kafka.Offset, millis int64) iter.Seq2[*format.Object, error] {
	return func(yield func(*format.Object, error) bool) {
		for at := from; at < l.Tier.End; {
			var o *format.Object
			err := r.await(ctx, func(wake chan<- struct{}) (err error) {
				if h, ok := r.catalog.heads.get(l.Partition); ok && h.covers(l.Tier, at) {
					at = skipOlder(h.manifest, at, millis)
				}
				o, err = r.catalog.object(l, at, wake)
				return err
			})
			if err != nil {
				yield(nil, err)
				return
			}
			at = o.End
			if o.MaxTimestamp >= millis && !yield(o, nil) {
				return
			}
		}
	}
}

// skipOlder advances at past the older manifests that have no record with a timestamp of at least
// millis.
func skipOlder(m *format.Manifest, at kafka.Offset, millis int64) kafka.Offset {
	for i := range m.Older {
		if o := &m.Older[i]; o.Start <= at && at < o.End && o.MaxTimestamp < millis && o.End < m.End() {
			at = o.End
		}
	}
	return at
}

// searchObject returns the first record of an object with an offset of at least from and a
// timestamp of at least millis.
func (r *Reader) searchObject(ctx context.Context, o *format.Object, millis int64, from kafka.Offset) (found kafka.TimestampOffset, ok bool, err error) {
	s, err := r.segment(ctx, o)
	if err != nil {
		return found, false, err
	}
	if ctx.Err() != nil { // the caller wants only cached answers
		return found, false, r.timeout()
	}
	if r.searches.Acquire(ctx) != nil {
		return found, false, r.timeout()
	}
	defer r.searches.Release()
	for i := s.Find(max(from, o.Start)); i < len(s.Intervals); i++ {
		at := s.Intervals[i]
		if at.MaxTimestamp < millis {
			continue
		}
		b := make([]byte, at.Length)
		if err := r.loader.readAt(ctx, o.Key, b, at.Position); err != nil {
			if err = r.downloads.noteLoss(err); ctx.Err() != nil {
				return found, false, r.timeout()
			}
			return found, false, kafka.ErrKafkaStorageError.With("cannot search the bucket: %v", err)
		}
		if err := s.Check(i, b); err != nil {
			return found, false, kafka.ErrCorruptMessage.With("%v", r.downloads.noteLoss(damaged(r.o.Bucket, o.Key, err)))
		}
		if found, ok, err = r.searchBatches(b, millis, max(from, o.Start)); err != nil || ok {
			return found, ok && found.Offset < o.End, err
		}
	}
	return found, false, nil
}

func (r *Reader) searchBatches(b []byte, millis int64, from kafka.Offset) (found kafka.TimestampOffset, ok bool, err error) {
	for batch, err := range record.Batches(b) {
		if err != nil {
			return found, false, err
		}
		if batch.MaxTimestamp() < millis || batch.NextOffset() <= from {
			continue
		}
		if found, ok, err = r.o.Codecs.Search(batch, millis, from); ok || err != nil {
			return found, ok, err
		}
	}
	return found, false, nil
}

// EpochAt implements replica.Remote.
func (r *Reader) EpochAt(ctx context.Context, l replica.RemoteLog, offset kafka.Offset) (kafka.LeaderEpoch, error) {
	var o *format.Object
	err := r.await(ctx, func(wake chan<- struct{}) (err error) {
		o, err = r.catalog.object(l, offset, wake)
		return err
	})
	if err != nil {
		return kafka.NoLeaderEpoch, err
	}
	return o.Epochs.EpochForOffset(offset), nil
}

// Object implements replica.Remote.
func (r *Reader) Object(l replica.RemoteLog, offset kafka.Offset, aborted bool) (found replica.RemoteObject, err error) {
	o, err := r.catalog.object(l, offset, nil)
	if err == nil {
		found = replica.RemoteObject{Start: o.Start, End: o.End, Bytes: o.Bytes, Epochs: o.Epochs, Compacted: o.Compacted}
	}
	if err == nil && aborted && o.Aborted {
		var s *format.Segment
		if s, err = r.loader.segment(o, nil); err == nil {
			found.Aborted = s.Aborted
		}
	}
	if errors.Is(err, errPending) {
		err = replica.ErrPending
	}
	return found, err
}

// Epochs implements replica.Remote.
func (r *Reader) Epochs(ctx context.Context, l replica.RemoteLog) ([]kafka.EpochOffset, error) {
	var all []kafka.EpochOffset
	for o, err := range r.objects(ctx, l, l.Tier.Start, record.NoTimestamp) {
		if err != nil {
			return nil, err
		}
		for _, e := range o.Epochs {
			if n := len(all); n == 0 || e.Epoch > all[n-1].Epoch {
				all = append(all, e)
			}
		}
	}
	return all, nil
}
