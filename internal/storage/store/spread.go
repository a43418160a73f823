package store

import (
	"errors"
	"time"
)

// A checkpoint's fsyncs compete for the disk with those of the WAL, for which producers wait. With
// 1,000 dirty logs, syncing as many as possible at once stalls producers for hundreds of
// milliseconds. Syncing one at a time does not, but on a slow disk the WAL could fill up meanwhile.
//
// So a checkpoint syncs one log at a time, and more only to keep up with the appends. Suppose that
// it spreads 1,000 logs over 128 MiB. Once another 32 MiB are appended, 250 logs are due. If only
// 240 are synced by then, it syncs the next 10 together.

// spreadTime replaces the appends as the schedule while there are few, because compaction can be
// waiting for the checkpoint.
const spreadTime = 30 * time.Second

// bulkSyncs is the least number of logs that are synced together under a bulk load, which waits
// for the disk's bandwidth. They share a commit of the file system's journal.
const bulkSyncs = 4

// spreadBytes returns how many bytes may be appended while a checkpoint syncs its logs: half of
// those between two checkpoints, or half of the WAL's remaining space if that is less.
func (s *Store) spreadBytes() int64 {
	room := s.walBytes - s.o.Config.WALFileBytes - s.sinceCheckpoint.Load()
	return min(s.checkpointStep(), room) / 2
}

// syncSpread syncs dirty logs, fast enough to finish while another spread bytes are appended. With
// a spread of 0, it syncs them as fast as it can.
func (s *Store) syncSpread(list []*Partition, spread int64) (err error) {
	start := s.written.Load()
	began := s.o.Clock.Now()
	for done := 0; done < len(list); {
		due := len(list)
		if appended := s.written.Load() - start; appended < spread && err == nil && !s.checkpointAwaited() {
			elapsed := min(s.o.Clock.Now().Sub(began), spreadTime)
			share := max(float64(appended)/float64(spread), float64(elapsed)/float64(spreadTime))
			due = max(int(share*float64(len(list))), done+1)
		}
		if s.wal.Bulk() {
			due = min(max(due, done+bulkSyncs), len(list))
		}
		err = errors.Join(err, inParallel(list[done:due], (*Partition).syncDirty))
		done = due
	}
	return err
}

// checkpointAwaited reports whether appends or the end of the process wait for the checkpoint.
func (s *Store) checkpointAwaited() bool {
	return s.walFull.Load() || s.draining.Load() || s.failed() != nil
}
