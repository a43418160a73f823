package log

import (
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// Oldest describes the oldest segment of a log.
type Oldest struct {
	End   kafka.Offset // exclusive
	Bytes int64
	Time  int64 // its largest timestamp in milliseconds; the time of its last change if no record has one
}

// OldestOf describes the oldest segment of a log that is not open. ok is false if the log must be
// opened to find out.
func OldestOf(fsys vfs.FS, dir string, c *Checkpoint) (o Oldest, ok bool) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return o, false
	}
	var bases []kafka.Offset
	for _, name := range names { // sorted
		if base, ok := parseName(name, dataSuffix); ok && base <= c.Segment {
			bases = append(bases, base)
		}
	}
	i, there := slices.BinarySearch(bases, c.LogStart)
	if !there {
		i-- // the oldest segment begins below the log's start
	}
	if i < 0 {
		return o, false
	}
	base, active := bases[i], i == len(bases)-1
	if active && base != c.Segment {
		return o, false
	}
	info, err := fsys.Stat(path.Join(dir, fileName(base, dataSuffix)))
	if err != nil {
		return o, false
	}
	o = Oldest{End: c.EndOffset, Bytes: c.Position}
	if !active {
		o = Oldest{End: bases[i+1], Bytes: info.Size}
	}
	if o.Time, ok = largestTimestamp(fsys, path.Join(dir, fileName(base, indexSuffix)), base, o.Bytes); ok && o.Time < 0 {
		o.Time = info.Modified.UnixMilli()
	}
	return o, ok
}

// largestTimestamp returns the largest timestamp of a segment from the last entry of its index;
// false if that entry does not end where the segment does.
func largestTimestamp(fsys vfs.FS, name string, base kafka.Offset, size int64) (millis int64, ok bool) {
	file, err := fsys.Open(name)
	if err != nil {
		return 0, false
	}
	defer func() { _ = file.Close() }()
	bytes, err := file.Size()
	n := int((bytes - indexHeaderSize) / indexEntrySize)
	if err != nil || n < 1 {
		return 0, false
	}
	var b [indexEntrySize]byte
	if _, err := file.ReadAt(b[:], indexHeaderSize+int64(n-1)*indexEntrySize); err != nil {
		return 0, false
	}
	e, ok := parseEntry(b[:], base, n-1)
	return e.maxTimestamp, ok && e.end() == size
}
