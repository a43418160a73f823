package wal

import (
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/vfs"
)

// A spare file is filled with zeros in the background. That competes with group commits for the
// disk, so it proceeds only a third faster than the log itself grows: the spare is begun when the
// current file is one eighth full, and is ready when one eighth is left. Under a bulk load, no
// zeros are written (bulk.go).
//
// A quiet log does not hold the zeros back, so they also wait for the disk. Otherwise a disk that
// has dropped to 1 MB/s would get 16 MB of them each second, and the next commit would wait for
// half a minute.

const (
	spareFrom = 8
	zeroChunk = 256 << 10
	// zerosQueued is the most that the disk may have yet to write.
	zerosQueued = 3 * zeroChunk
	// zeroPause and zeroPauseMax are the bounds of the pause between two chunks.
	zeroPause    = 2 * time.Millisecond
	zeroPauseMax = 16 * time.Millisecond
	// spareRetry is the delay before the next attempt to preallocate a file after one failed. It
	// doubles up to spareRetryMax, because each attempt may fill the rest of the disk with zeros.
	spareRetry    = time.Second
	spareRetryMax = time.Minute
)

// askForSpare wakes makeSpares when the current file is so full that the next one will be needed.
func (l *Log) askForSpare(f *file) {
	enough := f.size / spareFrom
	if f.growing {
		enough = growingEnough
	}
	if f.position <= enough {
		return
	}
	fs := &l.files
	fs.mu.Lock()
	want := len(fs.mu.spare) == 0 && !fs.mu.making
	fs.mu.Unlock()
	if want {
		chans.Signal(fs.wake)
	}
}

// makeSpares preallocates files in the background.
func (l *Log) makeSpares() {
	fs := &l.files
	retry := spareRetry
	for {
		select {
		case <-fs.wake:
		case <-l.stop:
			return
		}
		now := l.o.Clock.Now()
		fs.mu.Lock()
		wanted := len(fs.mu.spare) == 0 && !now.Before(fs.mu.retryAt)
		fs.mu.making = wanted
		fs.mu.Unlock()
		if !wanted {
			continue
		}
		f, err := l.makeSpare()
		fs.mu.Lock()
		fs.mu.making = false
		if f != nil {
			fs.mu.spare = append(fs.mu.spare, f)
			retry = spareRetry
		} else {
			fs.mu.retryAt = now.Add(retry)
			retry = min(2*retry, spareRetryMax)
		}
		fs.mu.Unlock()
		switch {
		// A failed sync is fatal here, too. The kernel reports the error only once, so the log's
		// next sync of the directory would seem to succeed.
		case errors.As(err, new(syncError)) && !vfs.TooManyOpen(err):
			l.fail(err)
		case err != nil:
			l.o.Logger.Warn("cannot preallocate a write-ahead log file; the current one grows", "error", err)
		}
	}
}

// makeSpare creates a file of zeros and makes it and its name durable. It returns neither a file
// nor an error if the disk cannot spare the space, a bulk load has begun, or the log has ended.
func (l *Log) makeSpare() (*file, error) {
	if !l.mayPreallocate() {
		return nil, nil
	}
	f, err := l.create(l.files.newName())
	if err != nil {
		return nil, err
	}
	ok, err := l.zero(f)
	if err == nil && ok {
		if err = f.f.Sync(); err == nil {
			err = l.o.FS.SyncDir(l.o.Dir)
		}
		if err != nil {
			err = syncError{fmt.Errorf("sync spare write-ahead log %s: %w", f.name, err)}
		}
	}
	if err != nil || !ok {
		l.remove(f, l.o.FS.Remove)
		return nil, err
	}
	f.size = l.o.FileSize
	return f, nil
}

// syncError marks a failed sync.
type syncError struct{ error }

func (e syncError) Unwrap() error { return e.error }

func (l *Log) zero(f *file) (ok bool, err error) {
	zeros := make([]byte, min(zeroChunk, l.o.FileSize))
	before := l.stats.bytes.Load()
	for at := int64(0); at < l.o.FileSize; at += int64(len(zeros)) {
		n := min(int64(len(zeros)), l.o.FileSize-at)
		if _, err := f.f.WriteAt(zeros[:n], at); err != nil {
			return false, err
		}
		if err := queueZeros(f.f, at, n); err != nil {
			return false, syncError{fmt.Errorf("write spare write-ahead log %s: %w", f.name, err)}
		}
		if !l.awaitWritten(before + (at+n)*3/4) {
			return false, nil
		}
	}
	return true, nil
}

// queueZeros starts to write a chunk to the disk, once there is room for it in zerosQueued. A sync
// of each chunk would hold up group commits; makeSpare syncs the file.
func queueZeros(f vfs.File, at, n int64) error {
	if at >= zerosQueued {
		if err := f.AwaitWriteBack(at-zerosQueued, zeroChunk); err != nil {
			return err
		}
	}
	return f.WriteBack(at, n)
}

// awaitWritten pauses at least once, and then until the log has written that many bytes or
// zeroPauseMax has passed. It returns false if the log ends first, or the spare is no longer worth
// its zeros.
func (l *Log) awaitWritten(bytes int64) bool {
	for range zeroPauseMax / zeroPause {
		if !l.sleep(zeroPause) {
			return false
		}
		if l.stats.bytes.Load() >= bytes {
			break
		}
	}
	return !l.Bulk() || l.files.awaitsSpare()
}
