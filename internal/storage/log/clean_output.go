package log

import (
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// cleanSyncBytes is the number of bytes that a compaction writes between two syncs. It is small so
// that these syncs do not hold up the WAL's.
const cleanSyncBytes = 8 << 20

// cleanOutput is the segment written by a compaction, under temporary names.
type cleanOutput struct {
	c       *cleaner
	seg     *segment
	inputs  []*segment
	end     kafka.Offset // of the last input
	paths   []string     // files created
	data    vfs.File
	index   vfs.File
	failed  bool // the files may belong to the log: do not remove them
	changed bool // the output differs from the input

	buf      []byte // batches in the segment's state that are not written yet
	at       int64  // bytes in the file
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
	if err := removeFile(fs, name); err != nil { // left by an earlier compaction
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
	if err := o.c.o.Pace(n); err != nil {
		return err
	}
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
// and their directory. A segment is never empty: if no batch is kept, finish writes the header of
// the last batch.
func (o *cleanOutput) finish() (err error) {
	l, s := o.c.l, o.seg
	if s.size == 0 {
		o.buf = record.AppendEmpty(o.buf, o.last)
		if err := o.took(o.buf); err != nil {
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
	s.index = indexState{written: len(s.index.tail), open: s.index.open}
	if o.index, err = o.write(s.indexFile.path, b); err != nil {
		return err
	}
	if len(s.aborted) > 0 {
		file, err := o.write(s.abortedPath(), encodeAborted(s.aborted, s.base))
		if err != nil {
			return err
		}
		_ = file.Close()
	} else if err := removeFile(l.o.FS, s.abortedPath()+cleanedSuffix); err != nil { // left by an earlier compaction: it would be renamed, too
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
