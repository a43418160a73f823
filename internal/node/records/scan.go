package records

import (
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

const (
	// A scan starts with small fetches, because a page needs few records of each partition.
	fetchMin, fetchMax = 16 << 10, 1 << 20
	growth             = 8
	// viewsMax bounds the records of a batch that a backward scan holds at once.
	viewsMax = 1024
)

// visitor gets a record that is valid during the call. It returns false to leave the record unread
// and end the scan.
type visitor func(*record.View) bool

// scanner walks over partitions, one at a time, and reuses its memory.
type scanner struct {
	*Reader
	plain record.Buffer
	views []record.View
	state string // the transaction state of the batch that is being visited
}

// each calls visit for the records of a batch in [from, to).
func (s *scanner) each(b batch, data []byte, from, to kafka.Offset, visit visitor) error {
	s.state = b.state
	err := b.Views(data, func(v *record.View) bool { return v.Offset < from || v.Offset < to && visit(v) })
	if err != nil {
		return fmt.Errorf("the batch at offset %d: %w", b.BaseOffset(), err)
	}
	return nil
}

// decompress returns the records of a batch. They are valid until the next call, or until release.
func (s *scanner) decompress(ctx context.Context, b batch) (data []byte, err error) {
	if data, err = s.o.Codecs.Borrow(ctx, &s.plain, b.Batch, 0); err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, fmt.Errorf("the batch at offset %d: %w", b.BaseOffset(), err)
	}
	return data, nil
}

// release returns the memory of the batch.
func (s *scanner) release() {
	s.plain.Release()
	clear(s.views[:cap(s.views)])
}

// forward visits the records in [p.from, p.to) in order, and advances p.from past the records read.
func (s *scanner) forward(ctx context.Context, p *part, visit visitor) error {
	for size := fetchMin; p.from < p.to; size = min(growth*size, fetchMax) {
		if more, err := s.step(ctx, p, size, visit); err != nil || !more {
			return err
		}
	}
	return nil
}

// step is like forward, but does only one fetch. more is false if visit has ended the scan.
func (s *scanner) step(ctx context.Context, p *part, size int, visit visitor) (more bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	f, err := s.fetch(ctx, p.Partition, p.from, size)
	if err != nil {
		return false, err
	}
	if f.gone {
		p.deleted, p.start = p.deleted+int64(min(f.next, p.to)-p.from), f.next
	}
	defer s.release()
	more = true
	for _, b := range f.batches {
		if b.BaseOffset() >= p.to {
			break
		}
		data, err := s.decompress(ctx, b)
		if err == nil {
			err = s.each(b, data, p.from, p.to, func(v *record.View) bool {
				p.from = v.Offset
				if more = visit(v); more {
					p.from++
				}
				return more
			})
		}
		if err != nil || !more {
			return false, err
		}
	}
	p.from = min(f.next, p.to)
	return true, nil
}

// backward visits the records in [p.from, p.to) from the newest to the oldest, and lowers p.to as
// it goes.
//
// Fetch reads only forwards, so backward reads windows of offsets that end at p.to. Their width has
// to be guessed: after compaction a million offsets may hold no record, while elsewhere ten hold
// megabytes. So a window grows while it returns little. One that returns too much is set aside, and
// the search bisects the range above it. The last such window is kept until the scan reaches it, so
// that a large batch is not fetched again.
func (s *scanner) backward(ctx context.Context, p *part, visit visitor) error {
	width, size, dense := kafka.Offset(1), fetchMin, kafka.NoOffset
	var aside []batch // the batches of the window that ends at dense
	for p.from < p.to {
		if p.to == dense {
			if more, err := s.reversedAll(ctx, aside, p, visit); err != nil || !more {
				return err
			}
			aside, dense = nil, kafka.NoOffset
			continue
		}
		from := p.to - min(width, p.to-p.from)
		if dense != kafka.NoOffset && dense < p.to {
			from = max(from, dense+(p.to-dense)/2)
		}
		w, err := s.window(ctx, p, from, size)
		size = min(growth*size, fetchMax)
		switch {
		case err != nil:
			return err
		case w.gone:
			p.start, p.from = w.next, min(w.next, p.to)
			continue
		case w.next < p.to:
			aside, dense = w.batches, w.next
			continue
		}
		width = p.to - from
		if more, err := s.reversedAll(ctx, w.batches, p, visit); err != nil || !more {
			return err
		}
		p.to = min(p.to, from)
		if w.bytes < fetchMax/growth {
			width *= growth
		} else if w.bytes < fetchMax/2 {
			width *= 2
		}
	}
	return nil
}

// window returns the batches with offsets in [from, p.to). If they are too large, it returns only
// the first ones, and next is below p.to.
func (s *scanner) window(ctx context.Context, p *part, from kafka.Offset, size int) (w fetched, err error) {
	for w.next = from; w.next < p.to && w.bytes < 2*fetchMax; size = min(growth*size, fetchMax) {
		if err := ctx.Err(); err != nil {
			return w, err
		}
		f, err := s.fetch(ctx, p.Partition, w.next, size)
		if err != nil || f.gone {
			return f, err
		}
		for _, b := range f.batches {
			if b.BaseOffset() < p.to {
				w.batches, w.bytes = append(w.batches, b), w.bytes+len(b.Batch)
			}
		}
		w.next = f.next
	}
	return w, nil
}

// reversedAll calls reversed for each batch, the last one first.
func (s *scanner) reversedAll(ctx context.Context, batches []batch, p *part, visit visitor) (more bool, err error) {
	for _, b := range slices.Backward(batches) {
		if more, err := s.reversed(ctx, b, p, visit); err != nil || !more {
			return false, err
		}
	}
	return true, nil
}

// reversed visits the records of a batch with offsets in [p.from, p.to), the last one first.
func (s *scanner) reversed(ctx context.Context, b batch, p *part, visit visitor) (more bool, err error) {
	defer s.release()
	data, err := s.decompress(ctx, b)
	for all := false; err == nil && !all; {
		s.views, all = s.views[:0], true
		err = s.each(b, data, p.from, p.to, func(v *record.View) bool {
			if len(s.views) == viewsMax {
				s.views, all = slices.Delete(s.views, 0, viewsMax/2), false
			}
			s.views = append(s.views, *v)
			return true
		})
		for i := len(s.views) - 1; i >= 0 && err == nil; i-- {
			v := &s.views[i]
			if p.to = v.Offset + 1; !visit(v) {
				return false, nil
			}
			p.to--
		}
	}
	if err == nil {
		p.to = max(p.from, min(p.to, b.BaseOffset()))
	}
	return err == nil, err
}
