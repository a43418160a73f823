package log

import (
	"cmp"
	"fmt"
	"math"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// rewrite replaces the segments, from the log's first up to the end of the key map's range, by
// their compacted form. Consecutive segments are merged as long as the result does not exceed
// segment.bytes.
func (c *cleaner) rewrite() error {
	l := c.l
	for i, s := range c.plan.segments {
		end := c.plan.ends[i]
		if s.base >= c.r.To {
			break
		}
		size := s.sizeOf(l)
		if c.out != nil {
			if fits, err := c.fits(s, size, end); err != nil {
				return err
			} else if !fits {
				if err := c.replace(); err != nil {
					return err
				}
			}
		}
		c.r.SegmentsBefore++
		c.r.BytesBefore += size
		if c.out == nil {
			if err := c.begin(s, size); err != nil {
				return err
			}
		}
		if c.out == nil {
			continue
		}
		c.out.inputs, c.out.end = append(c.out.inputs, s), end
		if err := c.reader.each(s, c.plan.generation, 0, c.batch); err != nil {
			return err
		}
	}
	if c.out == nil {
		return nil
	}
	return c.replace()
}

// begin starts the output for a segment of that size, unless the segment can stay as it is.
//
// Compaction needs room only for what it keeps. If a copy of the whole segment would not fit, a
// trial that writes nothing finds out how much that is. Simply starting to write would fill the
// disk, and stop producers and commits, only to fail in the end.
func (c *cleaner) begin(s *segment, size int64) (err error) {
	if c.o.room(size) != nil {
		trial := *c
		trial.txns, trial.keep = c.txns.clone(), record.Keep{}
		trial.out = &cleanOutput{c: &trial, seg: c.l.newSegment(s.base), inputs: []*segment{s}}
		if err := c.reader.each(s, c.plan.generation, 0, trial.batch); err != nil {
			return err
		}
		if !trial.out.changed {
			c.txns, c.r, c.expiry = trial.txns, trial.r, trial.expiry
			c.r.BytesAfter += size
			c.r.SegmentsAfter++
			return nil
		}
		if err := c.o.room(trial.out.seg.size); err != nil {
			return err
		}
	}
	c.out, err = c.newOutput(s.base)
	return err
}

// fits reports whether a segment can be merged into the current output within the limits on a
// segment's size and offsets, and within the free space.
func (c *cleaner) fits(s *segment, size int64, end kafka.Offset) (bool, error) {
	l, out := c.l, c.out.seg
	if c.o.room(size) != nil {
		return false, nil
	}
	if err := l.load(s); err != nil {
		return false, err
	}
	timed := l.timed(s)
	l.mu.Lock()
	defer l.mu.Unlock()
	limits := &l.mu.config
	if out.size+size > min(limits.SegmentBytes, limits.RollBytes) || int64(end-1-out.base) > math.MaxInt32 {
		return false, nil
	}
	return out.rollTimestamp < 0 || timed && s.maxTimestamp-out.rollTimestamp <= limits.RollMillis, nil
}

// batch writes the part of a batch that compaction keeps.
func (c *cleaner) batch(b record.Batch) error {
	if err := c.judge(b); err != nil {
		return err
	}
	o := c.out
	o.noteLast(b)
	if c.discard && !c.keep.Empty {
		c.r.RecordsBefore += int64(b.Count())
		if b.Control() {
			c.deletesTo = max(c.deletesTo, b.NextOffset())
		}
		o.changed = true
		return nil
	}
	if c.keep.Record == nil {
		c.keep.Record = c.keeps
	}
	at := len(o.buf)
	var a record.Applied
	var err error
	if o.buf, a, err = c.filter.Apply(o.buf, b, &c.keep); err != nil {
		return &Corruption{File: o.current().data.path, Position: -1, Offset: b.BaseOffset(), Reason: err.Error()}
	}
	c.r.RecordsBefore += int64(a.Records + a.Dropped)
	c.r.RecordsAfter += int64(a.Records)
	o.changed = o.changed || !a.Verbatim
	if len(o.buf) == at {
		return nil
	}
	if err := c.assertCompacted(b, o.buf[at:]); err != nil {
		return err
	}
	return o.took(o.buf[at:])
}

// judge decides what to keep of a batch, like Kafka's Cleaner, and sets c.keep, c.discard and
// c.expired.
func (c *cleaner) judge(b record.Batch) error {
	horizon, has := b.DeleteHorizon()
	c.expired = has && horizon <= c.now && (c.o.KeepDeletes == nil || b.LastOffset() < *c.o.KeepDeletes)
	done := false
	if b.Control() {
		m, err := c.l.readMarker(b)
		if err != nil {
			return &Corruption{File: c.out.current().data.path, Position: -1, Offset: b.BaseOffset(), Reason: err.Error()}
		}
		var kept *AbortedTransaction
		if done, kept = c.txns.marker(b, m); kept != nil {
			c.out.seg.aborted = append(c.out.seg.aborted, *kept)
		}
		c.discard = done && (c.expired && !c.endsLog(b.LastOffset()) || b.Count() == 0)
	} else {
		c.discard = c.txns.batch(b)
	}
	c.keep.Marker = b.Control() && done
	c.keep.Horizon = record.NoTimestamp
	// Set a delete horizon only within the key map's range. Beyond it, the records that a tombstone
	// deletes may still exist.
	if b.LastOffset() <= c.keys.latest {
		c.keep.Horizon = clock.AddMillis(max(c.now, c.o.Stamp), c.o.DeleteRetention)
	}
	c.keep.Empty = b.NextOffset() == c.plan.To || c.lastOfProducer(b)
	return nil
}

// lastOfProducer reports whether the header of a batch must be kept for the state of its producer.
func (c *cleaner) lastOfProducer(b record.Batch) bool {
	if !b.HasProducerID() {
		return false
	}
	e, ok := c.last[b.ProducerID()]
	if !ok {
		return false
	}
	if e.offset != kafka.NoOffset {
		return b.LastOffset() == e.offset
	}
	return b.Control() && b.ProducerEpoch() == e.epoch
}

// keeps reports whether to keep a record of the current batch.
func (c *cleaner) keeps(e *record.Entry) bool {
	b := c.out.last
	switch {
	case c.discard:
		if b.Control() {
			c.deletesTo = max(c.deletesTo, e.Offset+1)
		}
		return false
	case b.Control(), e.Offset > c.keys.latest, c.endsLog(e.Offset):
		return true
	case e.Key == nil:
		c.r.Keyless++
		return false
	case e.Offset < c.keys.get(e.Key):
		return false
	case e.Null && c.expired:
		c.deletesTo = max(c.deletesTo, e.Offset+1)
		return false
	case e.Null:
		c.noteTombstone(b)
	}
	return true
}

// endsLog reports whether an offset is the log's last. Its record always stays, as in Kafka: many
// consumers read until they have seen it, and their lag would never reach 0.
func (c *cleaner) endsLog(offset kafka.Offset) bool { return offset == c.plan.logEnd-1 }

// noteTombstone lowers c.expiry to the delete horizon of a batch that keeps a tombstone.
func (c *cleaner) noteTombstone(b record.Batch) {
	horizon, has := b.DeleteHorizon()
	if !has {
		horizon = c.keep.Horizon
	}
	if horizon == record.NoTimestamp {
		return
	}
	horizon = min(max(horizon, c.now), expiryMax) // KeepDeletes may keep it beyond its horizon
	if c.expiry == 0 || horizon < c.expiry {
		c.expiry = horizon
	}
}

// replace completes the current output and swaps it for its inputs.
func (c *cleaner) replace() error {
	defer c.o.copied(0)
	o := c.out
	if !o.changed && len(o.inputs) == 1 {
		c.r.BytesAfter += o.seg.size
		c.r.SegmentsAfter++
		o.discard()
		c.out = nil
		return nil
	}
	if err := c.assertReplaces(o.end); err != nil {
		return err
	}
	if err := o.finish(); err != nil {
		return err
	}
	l := c.l
	o.seg.erased = l.proofOfOutput(o.inputs, o.end)
	l.mu.Lock()
	if s := &l.mu.cleaner; l.mu.generation == c.plan.generation {
		if s.begunBelow = max(s.begunBelow, c.r.To); c.deletesTo > s.deletesBelow {
			s.deletesBelow, s.dirty = c.deletesTo, true
		}
		s.remember(o.end) // aborted batches are also removed above c.r.To
	}
	l.mu.Unlock()
	if err := l.swap(o.seg, o.inputs, c.plan.generation, o.data, o.index, true); err != nil {
		o.failed = l.usable(false) == ErrFailed // after ErrFailed the files may already belong to the log, so keep them
		return err
	}
	c.r.BytesAfter += o.seg.size
	c.r.SegmentsAfter++
	c.out = nil
	return nil
}

// cleanSyncBytes is the number of bytes that a compaction writes between two syncs. It is small so
// that these syncs do not hold up the WAL's.
const cleanSyncBytes = 8 << 20

// cleanOutput is the segment written by a compaction, under temporary names.
type cleanOutput struct {
	c       *cleaner
	seg     *segment
	inputs  []*segment
	end     kafka.Offset // the end offset of the last input segment
	paths   []string     // the files that were created
	data    vfs.File
	index   vfs.File
	failed  bool // the files may belong to the log: do not remove them
	changed bool // the output differs from the input

	buf      []byte // batches that were added to the segment's state, but not written yet
	at       int64  // number of bytes written to the file
	unsynced int64
	last     record.Batch // header of the last batch read
	head     [record.HeaderSize]byte
}

func (c *cleaner) newOutput(base kafka.Offset) (*cleanOutput, error) {
	o := &cleanOutput{c: c, seg: c.l.newSegment(base)}
	o.seg.loaded, o.seg.abortedLoaded = true, true
	var err error
	o.data, err = o.create(o.seg.data.path)
	return o, err
}

// create creates the temporary file for a path.
func (o *cleanOutput) create(final string) (vfs.File, error) {
	name := final + cleanedSuffix
	fs := o.c.l.o.FS
	if err := removeFile(fs, name); err != nil { // an earlier compaction may have left such a file
		return nil, err
	}
	file, err := fs.Create(name)
	if err != nil {
		return nil, err
	}
	o.paths = append(o.paths, name)
	return file, nil
}

func (o *cleanOutput) current() *segment { return o.inputs[len(o.inputs)-1] }

func (o *cleanOutput) noteLast(b record.Batch) {
	copy(o.head[:], b)
	o.last = record.Batch(o.head[:])
}

// took adds b, which was just appended to o.buf, to the new segment's state. It writes o.buf once
// that is large.
func (o *cleanOutput) took(b record.Batch) error {
	o.seg.addLocked(b, crcOfBatch(b), o.c.l.intervalBytes())
	if len(o.buf) < o.c.o.IOBytes/2 {
		return nil
	}
	return o.flush()
}

func (o *cleanOutput) flush() error {
	n := int64(len(o.buf))
	if n == 0 {
		return nil
	}
	if o.data == nil { // see cleaner.begin
		o.buf = o.buf[:0]
		return nil
	}
	if err := cmp.Or(o.c.o.Pace(n), o.c.o.room(n)); err != nil {
		return err
	}
	o.c.o.copied(o.at + n)
	if _, err := o.data.WriteAt(o.buf, o.at); err != nil {
		return fmt.Errorf("write %s: %w", o.data.Name(), err)
	}
	o.at += n
	o.unsynced += n
	o.c.r.BytesWritten += n
	o.buf = o.buf[:0]
	if o.unsynced < cleanSyncBytes {
		return nil
	}
	o.unsynced = 0
	return o.data.Datasync()
}

// finish writes the buffered batches, the index and the aborted transactions, and syncs the files
// and their directory. If the last batch is not kept, finish writes its header, so that the segment
// reaches as far as before; see segment_list.go.
func (o *cleanOutput) finish() (err error) {
	l, s := o.c.l, o.seg
	if o.last != nil && s.end < o.last.NextOffset() {
		at := len(o.buf)
		o.buf = record.AppendEmpty(o.buf, o.last)
		if err := o.took(o.buf[at:]); err != nil {
			return err
		}
	}
	if err := o.flush(); err != nil {
		return err
	}
	if err := o.data.Sync(); err != nil {
		return err
	}
	s.closeIntervalLocked()
	b := s.appendIndexLocked(nil)
	s.index = indexState{written: len(s.index.tail), open: s.index.open, lastCRC: lastCRCOf(s.index.tail)}
	if o.index, err = o.write(s.indexFile.path, b); err != nil {
		return err
	}
	if len(s.aborted) > 0 {
		file, err := o.write(s.abortedPath(), encodeAborted(s.aborted, s.base))
		if err != nil {
			return err
		}
		_ = file.Close()
	} else if err := removeFile(l.o.FS, s.abortedPath()+cleanedSuffix); err != nil { // a file left by an earlier compaction would be renamed, too
		return err
	}
	if err := l.o.FS.SyncDir(l.o.Dir); err != nil {
		return err
	}
	s.end = o.end
	return nil
}

// write creates and syncs a file.
func (o *cleanOutput) write(final string, b []byte) (vfs.File, error) {
	if err := o.c.o.Pace(int64(len(b))); err != nil {
		return nil, err
	}
	file, err := o.create(final)
	if err != nil {
		return nil, err
	}
	_, err = file.WriteAt(b, 0)
	if err == nil {
		err = file.Sync()
	}
	if err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("write %s: %w", file.Name(), err)
	}
	return file, nil
}

// discard removes the output's files. Files that cannot be removed now are removed when the log is
// opened.
func (o *cleanOutput) discard() {
	if o.failed {
		return
	}
	for _, file := range []vfs.File{o.data, o.index} {
		if file != nil {
			_ = file.Close()
		}
	}
	for _, name := range o.paths {
		_ = o.c.l.o.FS.Remove(name)
	}
}
