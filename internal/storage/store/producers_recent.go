package store

import (
	"chronik/internal/base/compat"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// recentSnapshotBytes is the number of bytes since a log's last producer snapshot from which
// checkpoints renew its recent one, which needs no sync; see log.RecentSnapshot.
const recentSnapshotBytes = 1 << 20

// takeRecentSnapshots is called before a checkpoint syncs the dirty logs.
func (s *Store) takeRecentSnapshots() (all []*log.RecentSnapshot) {
	if !s.has(compat.RecentSnapshots) {
		return nil
	}
	for _, p := range s.Partitions() {
		l := p.log.Load()
		if l == nil || !p.dirty.Load() || p.sinceSnapshot.Load() < recentSnapshotBytes {
			continue
		}
		if snapshot := l.TakeRecentSnapshot(); snapshot != nil {
			all = append(all, snapshot)
		}
	}
	return all
}

// writeRecentSnapshots is called once that checkpoint is durable.
func (s *Store) writeRecentSnapshots(all []*log.RecentSnapshot) {
	for _, snapshot := range all {
		if s.space.Ask(space.Deferred, snapshot.Size()) != nil {
			return
		}
		if err := snapshot.Write(); err != nil {
			s.o.Logger.Debug("cannot write a recent snapshot; a start after a crash will read more", "error", err)
		}
	}
}
