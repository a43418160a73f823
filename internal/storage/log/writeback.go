package log

import "fmt"

// writeBackUnit is the size of which WriteBack writes multiples, in bytes, so that it seldom writes a page twice.
const writeBackUnit = 16 << 10

// WriteBack starts to write what was appended since the last call to the disk, and returns how many bytes. It does not wait for them and makes
// nothing durable, but leaves less for the next sync. An error is fatal to the process.
func (s *SegmentFile) WriteBack() (bytes int64, err error) {
	l, seg := s.log, s.seg
	l.mu.Lock()
	from, to := seg.writtenBack, seg.size&^(writeBackUnit-1)
	if seg.base == l.mu.synced.Segment {
		from = max(from, l.mu.synced.Position)
	}
	from = min(from, seg.size) // less after a truncation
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
		return nil // deleted, or the next sync reports it
	}
	defer h.release()
	if err := file.WriteBack(offset, length); err != nil {
		h.syncErr = fmt.Errorf("write back %s: %w", h.path, err)
	}
	return h.syncErr
}
