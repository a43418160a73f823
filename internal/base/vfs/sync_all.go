package vfs

import (
	"errors"
	"sync"
	"sync/atomic"
)

// A file system with a journal commits it for the sync of each file that has grown. Suppose that
// 200 files are synced, eight at a time: that takes 25 commits or more, each with two flushes of
// the disk. To sync all at once would put all their bytes in front of every other write.
//
// So SyncAll takes the files in windows. It starts to write all files of a window, and then syncs
// the last. By then the disk has written the others, too, so that one commit covers them all. Their
// own syncs find little left to do, and run while the next window is written.

const (
	// windowBytes is the size of a window. Other writes to the disk wait behind that many bytes.
	windowBytes = 4 << 20
	// fileBytesMin is the least that a file counts for: about what a cloud disk can write in the
	// time of one request.
	fileBytesMin = 32 << 10
	// syncsMax limits the syncs in progress, because each one blocks a thread. It is far above the
	// number at which a disk or its journal is busy.
	syncsMax = 128
	// fewFiles is the size of a window whose files are all synced at once. To sync one of them
	// first would save no commit.
	fewFiles = 8
)

// SyncAll calls sync once for each of the files, even after an error, and returns all errors.
//
// begin starts to write a file, as File.WriteBack does, and returns the number of bytes. It must
// leave an error for sync to report. If begin is nil, the files are synced without windows.
func SyncAll[F any](files []F, begin func(F) int64, sync func(F) error) error {
	if len(files) == 1 {
		return sync(files[0])
	}
	if begin == nil {
		return syncAtOnce(files, sync).wait()
	}
	var err error
	running := new(syncs)
	for len(files) > 0 {
		n := 0
		for bytes := int64(0); n < len(files) && bytes < windowBytes; n++ {
			bytes += max(begin(files[n]), fileBytesMin)
		}
		first := n - 1
		if n <= fewFiles {
			first = 0
		}
		err = errors.Join(err, syncAtOnce(files[first:n], sync).wait(), running.wait())
		running = syncAtOnce(files[:first], sync)
		files = files[n:]
	}
	return errors.Join(err, running.wait())
}

// syncs is a set of syncs in progress.
type syncs struct {
	done sync.WaitGroup
	errs []error
}

func syncAtOnce[F any](files []F, sync func(F) error) *syncs {
	s := &syncs{errs: make([]error, len(files))}
	var taken atomic.Int64
	work := func() {
		for i := taken.Add(1) - 1; i < int64(len(files)); i = taken.Add(1) - 1 {
			s.errs[i] = sync(files[i])
		}
	}
	for range min(len(files), syncsMax) {
		s.done.Go(work)
	}
	return s
}

func (s *syncs) wait() error {
	s.done.Wait()
	return errors.Join(s.errs...)
}
