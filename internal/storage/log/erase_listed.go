package log

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// EraseListed makes a log match the list of its erased offsets. No file says how far that has come,
// because the log may be an old copy, or have been refilled from one. Instead, each segment
// remembers in memory for which list it was read. A new process, a repair and a truncation
// all bring segments without that proof, so the listed batches are read again.
//
// Suppose that offset 17 is listed, and segment 0 is damaged after its rewrite. The repair takes
// the batch from a replica that has yet to erase it. The new segment has no proof, so Unerased
// reports it, and the next call rewrites it again.

// erasedProof says that a segment has no record of a list. It is immutable.
type erasedProof struct {
	list       erased.List
	generation uint64
	end        kafka.Offset
}

// lacks returns the listed offsets of [base, p.end) that the proof does not cover.
func (p *erasedProof) lacks(list erased.List, base kafka.Offset) erased.List {
	if p.list.Same(list) {
		return erased.List{}
	}
	var ranges []erased.Range
	for r := range list.Within(base, p.end) {
		covered := false
		for proven := range p.list.Of(r.Epoch, r.From, r.End) {
			covered = covered || proven == r
		}
		if !covered {
			ranges = append(ranges, r)
		}
	}
	return erased.ListOf(ranges...)
}

// suspect is a segment that may have listed records.
type suspect struct {
	s       *segment
	proof   erasedProof // what holds once they are gone
	offsets erased.List
}

// unproven returns the listed offsets of a segment that it is not proven to lack, and its proof.
func (l *Log) unproven(s *segment, list erased.List) (x suspect, old *erasedProof) {
	l.mu.Lock()
	x, old = suspect{s: s, proof: erasedProof{list, l.mu.generation, s.end}}, s.erased
	l.mu.Unlock()
	if old == nil || old.generation != x.proof.generation || old.end != x.proof.end {
		x.offsets = list.Clip(s.base, x.proof.end)
		return x, nil
	}
	x.offsets = old.lacks(list, s.base)
	return x, old
}

// suspects returns the segments that are not proven to match a list, oldest first.
func (l *Log) suspects(list erased.List) (all []suspect) {
	for _, s := range l.allSegments() {
		if x, _ := l.unproven(s, list); !x.offsets.Empty() {
			all = append(all, x)
		}
	}
	return all
}

// RenewProofs restates the proofs that hold for the partition's newest list in its terms. Then they
// keep no older list in memory, and take no time to compare.
func (l *Log) RenewProofs(list erased.List) {
	for _, s := range l.allSegments() {
		x, old := l.unproven(s, list)
		if old == nil || old.list.Same(list) || !x.offsets.Empty() {
			continue
		}
		l.mu.Lock()
		s.erased = new(x.proof)
		l.mu.Unlock()
	}
}

// proofOfOutput returns the proof for a segment that has only records of inputs; nil if they have
// none in common. Without it, a log that is compacted all the time would never be proven clean.
func (l *Log) proofOfOutput(inputs []*segment, end kafka.Offset) *erasedProof {
	var proof *erasedProof
	l.mu.Lock()
	for _, s := range inputs {
		if s.erased != nil {
			proof = &erasedProof{s.erased.list, l.mu.generation, end}
		}
	}
	l.mu.Unlock()
	for i := 0; i < len(inputs) && proof != nil; i++ {
		if x, _ := l.unproven(inputs[i], proof.list); !x.offsets.Empty() {
			return nil
		}
	}
	return proof
}

// Unerased returns the number of segments that may have listed records, and the offset at which the
// last of them ends. It reads no file.
func (l *Log) Unerased(list erased.List) (segments int, end kafka.Offset) {
	all := l.suspects(list)
	if len(all) == 0 {
		return 0, 0
	}
	return len(all), all[len(all)-1].proof.end
}

// ErrUncommitted means that a segment with listed records may still be truncated.
var ErrUncommitted = errors.New("the segment's last records are not committed yet")

// EraseListed replaces each segment that has listed records by one without them, as a compaction
// does. Every batch keeps its header, so the log gets no gap and does not count as compacted. The
// error is ErrOvertaken unless these segments are below o.Durable. In the result, SegmentsAfter is
// the number of rewritten segments, and RecordsBefore that of the erased records.
func (l *Log) EraseListed(ctx context.Context, list erased.List, o *CleanOptions) (CleanResult, error) {
	select {
	case l.cleaning <- struct{}{}:
		defer func() { <-l.cleaning }()
	case <-ctx.Done():
		return CleanResult{}, ctx.Err()
	}
	c := cleaner{l: l, o: o, reader: cleanReader{l: l, o: o}, filter: record.Filter{Codecs: l.codecs}}
	for _, x := range l.suspects(list) {
		err := c.eraseSegment(&x)
		if c.out != nil {
			c.out.discard()
		}
		if errors.Is(err, ErrClosed) { // the segment was deleted, or the log was closed
			err = fmt.Errorf("%w (%w)", ErrOvertaken, err)
		}
		if err != nil {
			return c.r, err
		}
	}
	return c.r, nil
}

func (c *cleaner) eraseSegment(x *suspect) error {
	l, s := c.l, x.s
	if x.proof.end > c.o.Durable.Segment || x.proof.generation != c.o.Durable.Generation {
		return ErrOvertaken
	}
	if err := l.checkSound([]*segment{s}); err != nil {
		return err
	}
	holds, err := c.holds(x)
	if err == nil && holds {
		s, err = c.rewriteWithout(x)
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.erased = new(x.proof)
	return nil
}

// seeksMax is the number of ranges up to which holds seeks each one. A seek reads the segment's
// index from its start.
const seeksMax = 64

var (
	errHolds     = errors.New("the batch has a listed record")
	errRangeEnds = errors.New("the range ends here")
)

// holds reports whether a segment has a record at the suspected offsets.
func (c *cleaner) holds(x *suspect) (bool, error) {
	ranges := []erased.Range{{From: x.s.base, End: x.proof.end}}
	if x.offsets.Len() <= seeksMax {
		ranges = slices.Collect(x.offsets.All())
	}
	for _, r := range ranges {
		err := c.reader.each(x.s, x.proof.generation, r.From, func(b record.Batch) error {
			if b.BaseOffset() >= r.End {
				return errRangeEnds
			}
			holds, err := x.offsets.Holds(&c.filter, b)
			if holds {
				return errHolds
			}
			return err
		})
		if errors.Is(err, errHolds) {
			return true, nil
		}
		if err != nil && !errors.Is(err, errRangeEnds) {
			return false, err
		}
	}
	return false, nil
}

// rewriteWithout replaces a segment by one without the listed records, and returns that.
func (c *cleaner) rewriteWithout(x *suspect) (*segment, error) {
	l, s, end := c.l, x.s, x.proof.end
	if end > c.o.Committed {
		return nil, ErrUncommitted
	}
	segments := l.allSegments()
	at := slices.Index(segments, s)
	if at < 0 {
		return nil, ErrOvertaken
	}
	aborted, _, err := l.abortedIn(segments[at:], s.base, end)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(c.assertReplaces(end), c.o.room(s.sizeOf(l))); err != nil {
		return nil, err
	}
	if c.out, err = c.newOutput(s.base); err != nil {
		return nil, err
	}
	defer c.o.copied(0)
	out := c.out
	out.inputs, out.end = []*segment{s}, end
	out.seg.aborted = slices.Clone(aborted)
	dropped, err := c.writeWithout(x)
	if err != nil {
		return nil, err
	}
	size := out.seg.size
	if err := l.swap(out.seg, out.inputs, x.proof.generation, out.data, out.index, false); err != nil {
		out.failed = l.usable(false) == ErrFailed
		return nil, err
	}
	c.out = nil
	c.r.SegmentsAfter++
	c.r.RecordsBefore += dropped
	c.r.BytesAfter += size
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	return out.seg, unlessPostponed(l.writeList())
}

// writeWithout completes c.out, and returns the number of records that it has left out.
func (c *cleaner) writeWithout(x *suspect) (dropped int64, _ error) {
	out := c.out
	err := c.reader.each(x.s, x.proof.generation, 0, func(b record.Batch) (err error) {
		at, n := len(out.buf), 0
		if out.buf, n, err = x.offsets.Filter(&c.filter, out.buf, b); err != nil {
			return fmt.Errorf("erase from the batch at offset %d of %s: %w", b.BaseOffset(), c.l.o.Name, err)
		}
		dropped += int64(n)
		if err := c.assertCompacted(b, out.buf[at:]); err != nil {
			return err
		}
		return out.took(out.buf[at:])
	})
	if err != nil {
		return 0, err
	}
	return dropped, out.finish()
}
