package log

import (
	"fmt"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// MayContinue reports whether the files of a log that is not open may have bytes after checkpoint
// c.
func MayContinue(fsys vfs.FS, dir string, c Checkpoint) bool {
	longer := func(base kafka.Offset, size int64) bool {
		info, err := fsys.Stat(path.Join(dir, fileName(base, dataSuffix)))
		return err == nil && info.Size > size || err != nil && !notExist(err)
	}
	return longer(c.Segment, c.Position) || c.EndOffset != c.Segment && longer(c.EndOffset, 0)
}

// ReplayUnlogged recovers appends that reached the segment but not the WAL. It accepts the batches
// of the given leader epoch that follow the log's end in its files, up to the first incomplete
// batch, and returns their size. It is the last step of a replay.
func (l *Log) ReplayUnlogged(epoch kafka.LeaderEpoch) (bytes int64, err error) {
	for {
		l.mu.Lock()
		end := l.mu.end
		base, position := end, int64(0)
		if s := l.activeLocked(); s != nil && !l.sealedLocked(s) {
			base, position = s.base, s.size
		}
		l.mu.Unlock()
		b, err := l.unloggedAt(base, position, epoch)
		if b == nil && err == nil && base != end { // the append may have begun a segment
			base, position = end, 0
			b, err = l.unloggedAt(base, position, epoch)
		}
		if b != nil {
			_, err = l.replay(b, nil, base, position, bytesAreThere)
		}
		switch {
		case corruptionOf(err) != nil:
			l.o.Logger.Error("log ends before unsynced records that cannot be read", "partition", l.o.Name, "offset", end, "error", err)
			return bytes, nil
		case err != nil:
			return bytes, fmt.Errorf("recover unsynced records of %s at offset %d: %w", l.o.Name, end, err)
		case b == nil:
			return bytes, nil
		}
		bytes += int64(len(b))
	}
}

// unloggedAt returns the batch at a position if it is complete and continues the log in the given
// epoch, and nil otherwise.
func (l *Log) unloggedAt(base kafka.Offset, position int64, epoch kafka.LeaderEpoch) (record.Batch, error) {
	name := l.finalPath(base, dataSuffix)
	buf, err := l.readReference(name, position, record.HeaderSize)
	if len(buf) < record.HeaderSize {
		return nil, err
	}
	head := record.Batch(buf)
	size := head.Size()
	if head.Magic() != 2 || head.BaseOffset() != l.LogEnd() || head.LeaderEpoch() != epoch ||
		epoch < l.Epoch().Epoch || size < record.HeaderSize || size > maxReference {
		return nil, nil
	}
	if buf, err = l.readReference(name, position, int64(size)); len(buf) < size || !record.Batch(buf).VerifyCRC() {
		return nil, err
	}
	return buf, nil
}
