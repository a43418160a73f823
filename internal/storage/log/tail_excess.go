package log

// XFS allocates blocks beyond the end of a growing file, up to the file's size, and frees them when
// the file is closed. But it never frees those of a file for which space was once reserved. Suppose
// that a segment has a tail for a moment, and then grows to 70 MiB by plain writes. It would take
// 128 MiB until it is deleted. So such a segment is truncated to its own size once it is sealed.

// excessFrom is the size from which a segment's excess is worth a truncation.
const excessFrom = 1 << 20

// freeExcess frees the blocks beyond the end of a segment that is being sealed. The truncation is
// left to the tail's timer, because XFS first waits for the segment's unwritten bytes.
func (l *Log) freeExcess(s *segment) {
	l.mu.Lock()
	worth := !s.data.neverReserved && s.size >= excessFrom && !s.endsUnreadableLocked()
	l.mu.Unlock()
	if !worth || !l.timed(s) { // a truncation would postpone the retention of an untimed segment
		return
	}
	file, err := s.data.acquire()
	if err != nil {
		return // the space goes with the file
	}
	defer s.data.release()
	f := file.(*watchedFile)
	f.lock()
	defer f.unlock()
	s.data.reserver, f.excess = f.tailFile, true
	f.mu.Lock()
	defer f.mu.Unlock()
	f.startTimerLocked()
}
