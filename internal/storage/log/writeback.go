package log

import "fmt"

// writeBackUnit is the granularity of WriteBack, in bytes, so that a page is seldom written twice.
const writeBackUnit = 16 << 10

// WriteBack starts writing to the disk the bytes appended since the last call, and returns their
// number. It does not wait and makes nothing durable, but leaves less work for the next sync. An
// error is fatal to the process.
func (s *SegmentFile) WriteBack() (bytes int64, err error) {
	l, seg := s.log, s.seg
	l.mu.Lock()
	from, to := seg.writtenBack, seg.size&^(writeBackUnit-1)
	if seg.base == l.mu.synced.Segment {
		from = max(from, l.mu.synced.Position)
	}
	from = min(from, seg.size) // a truncation may have shortened the segment
	seg.writtenBack = max(from, to)
	l.mu.Unlock()
	if from >= to {
		return 0, nil
	}
	return to - from, s.writeBack(from, to-from)
}

func (h *handle) writeBack(offset, length int64) error {
	h.syncing <- struct{}{}
	defer func() { <-h.syncing }()
	if h.syncErr != nil || h.settled() {
		return h.syncErr
	}
	file, err := h.acquire()
	if err != nil {
		return nil // the file was deleted, or the next sync reports the error
	}
	defer h.release()
	if err := file.WriteBack(offset, length); err != nil {
		h.syncErr = fmt.Errorf("write back %s: %w", h.path, err)
	}
	return h.syncErr
}
