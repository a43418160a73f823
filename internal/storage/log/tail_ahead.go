package log

import "time"

// A segment that is synced after every few appends (Options.SyncsSoon) reserves disk space ahead
// of them. Otherwise the file system would find new blocks for each sync, away from the earlier
// ones. The sync would then write two pieces: the old last block, and the new ones.
//
// The space is only a loan. It goes back when such appends have ended, or long before the disk is
// short of space (Files.CanSpare).

const (
	// aheadBytes is the space that is reserved at a time.
	aheadBytes = 1 << 20
	// aheadFor is how long the space is kept after an append. On a saturated disk, a partition's
	// appends come in bursts that are seconds apart.
	aheadFor = 10 * time.Second
)

// ahead is a tailFile's state for such appends. Guarded by tailFile.writing.
type ahead struct {
	last int64 // time of the last one; 0 unless the file counts in Files.ahead
	next int64 // position below which no more space is asked for, even if the last call has failed
}

// appendAhead is like append, for an append that will be synced soon.
func (f *tailFile) appendAhead(b []byte, p *Placement, c *Config) error {
	f.lock()
	defer f.unlock()
	if err := f.writeTail(); err != nil {
		return err
	}
	has := f.ahead.last != 0
	if at := p.Position; at+p.Length > f.ahead.next && f.of.files.canSpare(1) {
		f.ahead.next = at + aheadBytes
		has = f.allocate(p, c, aheadBytes) || has
	}
	if has {
		f.keepAhead()
	}
	return f.writeAtEnd(b, p.Position)
}

// keepAhead notes that the file has space ahead, and keeps it for aheadFor. The caller holds
// writing.
func (f *tailFile) keepAhead() {
	if f.ahead.last == 0 {
		f.of.files.ahead.Add(1)
	}
	f.ahead.last = f.of.log.nowNanos()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.startTimerLocked()
}

// inheritAhead takes over the space that a crashed process may have reserved ahead of a segment, so
// that it is freed as usual. To free it at once would cost the start a write.
func (s *SegmentFile) inheritAhead() {
	file, err := s.acquire()
	if err != nil {
		return // later appends use the space, or it goes with the file
	}
	defer s.release()
	f := file.(*watchedFile)
	f.lock()
	defer f.unlock()
	s.reserver = f.tailFile
	f.keepAhead()
}

// forgetAhead ends what keepAhead has begun. The caller holds writing.
func (f *tailFile) forgetAhead() {
	if f.ahead.last != 0 {
		f.of.files.ahead.Add(-1)
	}
	f.ahead = ahead{}
}

// canSpare reports whether the disk can spare the space ahead of all segments, and of more others.
func (f *Files) canSpare(more int64) bool {
	return f.CanSpare != nil && f.CanSpare((f.ahead.Load()+more)*aheadBytes)
}
