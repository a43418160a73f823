package log

import (
	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
)

// largeBatch is the minimum size of the batches that ReadLarge returns, in bytes. For a smaller
// batch, a separate sendfile call costs more than a copy.
const largeBatch = 64 << 10

// Summed is a slice with the CRC-32C that its bytes had when they were appended.
type Summed struct {
	Slice
	CRC uint32
}

// ReadLarge is like Read, for large batches that were appended recently, follow each other without
// a gap, and begin exactly at offset from. It returns at least one batch, or an empty slice if
// there is no such batch. The batches may be above the high watermark, where a truncation can
// change the file: whoever gets the bytes has to compare them with the CRC.
func (l *Log) ReadLarge(from kafka.Offset, maxBytes int, limit kafka.Offset) (Summed, error) {
	run, generation := l.largeRun(from, maxBytes, limit)
	if run.length == 0 {
		return Summed{}, nil
	}
	s, err := l.Read(from, int(run.length), run.next, true)
	if err != nil || s.Length != int64(run.length) || l.Generation() != generation { // damaged, or changed meanwhile
		s.Release()
		return Summed{}, err
	}
	return Summed{s, run.crc}, nil
}

// largeRun returns the batches for ReadLarge as if they were one.
func (l *Log) largeRun(from kafka.Offset, maxBytes int, limit kafka.Offset) (run batchPlace, generation uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for run.next = from; ; {
		b, ok := l.mu.recent.find(run.next)
		switch {
		case !ok || b.offset != run.next || b.next > limit || b.length < largeBatch:
			return run, l.mu.generation
		case run.length == 0:
			run = b
		case b.base != run.base || int(run.length)+int(b.length) > maxBytes:
			return run, l.mu.generation
		default:
			run.next, run.length, run.crc = b.next, run.length+b.length, crc32c.Combine(run.crc, b.crc, int64(b.length))
		}
	}
}
