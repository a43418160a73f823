package wal

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/vfs"
)

// slowSyncTime shows that a sync has waited for more than the bytes of its window. Where each flush
// of the disk is slow, windows only add flushes.
const slowSyncTime = time.Second

// dueFile is a file that a round has to sync.
type dueFile struct {
	Reference
	began LSN // the log's end when the sync began
}

// syncRound makes the bodies durable that consecutive groups refer to. synced has the LSN below
// which a file's bodies are durable already, and is updated.
//
// A sync covers all that was written before it began, including bodies of later groups. Suppose
// that a round for the records below 100 reaches a file when the log is at 180. The next round can
// then skip that file, unless one of its groups has a reference at 180 or later.
func (l *Log) syncRound(groups []*group, synced map[Reference]LSN) error {
	var due []*dueFile
	files, behind := map[Reference]bool{}, false // whether each file is due
	for _, g := range groups {
		behind = behind || g.backlog > 0
		for _, ref := range g.refs {
			needed := synced[ref] <= g.lastReference
			if needed && !files[ref] {
				due = append(due, &dueFile{Reference: ref})
			}
			files[ref] = files[ref] || needed
		}
	}
	var expected int64
	if behind {
		l.mu.Lock()
		expected = l.mu.backlog.bytesPerFile(len(files))
		l.mu.Unlock()
	}
	if err := l.syncFiles(due, expected); err != nil {
		return err
	}
	for _, f := range due {
		synced[f.Reference] = f.began
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.backlog.filesSynced(len(files))
	return nil
}

// syncFiles syncs a round's files. A backlog is synced in windows, because the log's own syncs
// queue behind its bytes, and light producers with them. Other rounds would only take longer.
//
// expected is 0 for those, and otherwise the least size of a file in a window: its sync also writes
// what has arrived since the window began.
func (l *Log) syncFiles(due []*dueFile, expected int64) error {
	l.stats.referenceSyncs.Add(int64(len(due)))
	var slow atomic.Bool
	var begin func(*dueFile) int64
	if expected > 0 {
		begin = func(f *dueFile) int64 {
			if bytes := f.BeginSync(); !slow.Load() {
				return max(bytes, expected)
			}
			return 0
		}
	}
	return vfs.SyncAll(due, begin, func(f *dueFile) error {
		f.began = l.Next()
		began := l.o.Clock.Now()
		err := f.Sync()
		if l.o.Clock.Now().Sub(began) >= slowSyncTime {
			slow.Store(true)
		}
		return err
	})
}
