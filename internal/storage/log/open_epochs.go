package log

import "slices"

// epochsFile says what Open has found in the file "leader-epochs".
type epochsFile struct {
	present    bool
	valid      bool
	generation uint64
}

// readEpochs sets the history of leader epochs to the content of its file, if that is valid.
func (l *Log) readEpochs() (f epochsFile, err error) {
	b, err := l.readFile(l.epochsPath())
	if err != nil || b == nil || l.neverWritten(b) {
		return f, err
	}
	f.present = true
	if l.mu.epochs, f.generation, err = decodeEpochs(b); err != nil {
		l.o.Logger.Warn("rebuilding the leader epochs from the batches", "partition", l.o.Name, "file", l.epochsPath(), "reason", err)
	}
	f.valid = err == nil
	return f, nil
}

// openEpochs fits the history of leader epochs to the segments. If its file is missing or damaged,
// the history is rebuilt from the batches as far as possible.
func (l *Log) openEpochs(f epochsFile) error {
	generation := l.mu.generation
	if f.present {
		generation = f.generation
	}
	rebuild := !f.valid || l.o.Checkpoint == nil
	if !f.present && len(l.mu.segments) > 1 && !l.o.Unclean {
		l.derivedFault(l.epochsPath(), "file missing or empty")
	}
	if !rebuild && l.epochsOutdated() {
		l.derivedFault(l.epochsPath(), "the file lacks the leader epoch of the last batch")
		l.o.Logger.Warn("rebuilding outdated leader epochs from the batches", "partition", l.o.Name, "file", l.epochsPath())
		rebuild = true
		if generation != l.mu.generation { // it may also have epochs that were truncated since
			l.mu.epochs.truncateEnd(l.mu.segments[0].base)
		}
	}
	if rebuild && len(l.mu.segments) > 0 {
		// Without a checkpoint there may be batches after the last epoch in the file.
		first := l.mu.segments[0].base
		if len(l.mu.epochs) > 0 {
			first = max(first, l.mu.epochs.last().Offset)
		}
		found := l.mu.epochs
		l.mu.epochs = nil // an outdated history is no witness for a lost index
		if _, err := l.applyFrom(&producers{end: first, epochs: &found}, first, l.mu.end); err != nil {
			return err
		}
		l.mu.epochs = found
	}
	l.mu.epochsLost = rebuild
	dirty := rebuild || generation != l.mu.generation
	// The last process may have sealed the first segment, and died before it synced the file of
	// writeFirstEpoch.
	if l.o.Unclean && len(l.mu.segments) > 0 && l.mu.segments[0].base == 0 && l.mu.synced.Segment > 0 && len(l.mu.epochs) == 1 {
		dirty = true
	}
	// Drop the epochs that begin at or after the log's end: the file may be newer than the
	// checkpoint, or older than the last truncation. The store adds these epochs from its
	// checkpoint and WAL.
	end := l.mu.end
	if l.o.Checkpoint == nil {
		end++
	}
	if c := l.o.Checkpoint; c != nil && generation < c.Generation && c.LogStart == c.EndOffset {
		l.mu.epochs = nil // the file is from before a reset, or from an earlier log of the same name
	}
	dirty = l.mu.epochs.truncateEnd(end) || dirty
	dirty = l.mu.epochs.truncateStart(l.mu.logStart) || dirty
	l.mu.epochsDirty = l.mu.epochsDirty || dirty
	damaged := rebuild && f.present && l.o.Checkpoint != nil
	l.mu.unsaved = l.mu.unsaved || damaged || rebuild && len(l.mu.segments) > 1
	return nil
}

// epochsOutdated reports whether the history contradicts the last batch, as an older copy of the
// file does. If the batch's header is what has changed, the rebuild finds the damage.
func (l *Log) epochsOutdated() bool {
	for _, s := range slices.Backward(l.mu.segments) {
		if s.end <= l.mu.logStart || len(s.damaged) > 0 {
			return false
		}
		if s.size == 0 {
			continue
		}
		e, err := l.searchIndex(s, func(entry) bool { return true })
		if err != nil {
			return false
		}
		e.length = uint32(s.size - int64(e.position))
		return l.mu.epochs.contradicts(s, &e, l.mu.logStart)
	}
	return false
}
