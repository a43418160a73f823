package wal

import (
	"log/slog"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

// Options configures a [Log]. Zero numbers stand for the defaults.
type Options struct {
	FS  vfs.FS
	Dir string // created if missing
	// Remove deletes a file whose records were released; default FS.Remove.
	Remove func(name string) error
	// FileSize is the size of a preallocated and recycled file in bytes; default 64 MiB. A larger
	// group gets a file of its own.
	FileSize int64
	// FilesMax bounds the files with records. At the limit Submit blocks until Release. Default 16.
	FilesMax int
	// GroupBytesMax is the size of the pending group at which Submit blocks; default 4 MiB.
	GroupBytesMax int
	// ReferenceBytes is a stream's share of a group, in bytes, from which the stream's records are
	// stored by reference; default 256 KiB, negative for never.
	ReferenceBytes int64
	// LazyDelay bounds how long a group of only lazy entries waits for other entries; default 50
	// ms.
	LazyDelay time.Duration
	// Clean is the end of the log after a clean shutdown, as recorded by the owner. If nothing was
	// written since, no file is read, Replay returns nothing, and the files are reused. Otherwise
	// Clean is used as From. 0 means that the end is found by reading.
	Clean LSN
	// From is the first LSN that the owner needs. Files that end before it are not read and may be
	// missing. 0 means all existing records; then the owner must check itself that the beginning is
	// not missing.
	From LSN

	Clock  clock.Clock
	Logger *slog.Logger
	// Fatal is called once, on the goroutine that failed, with the error after which nothing
	// becomes durable.
	Fatal func(error)
	// OnFull is called when the log blocks until Release, and repeatedly while the log stays
	// blocked. OnFull must not block.
	OnFull func()
}

const (
	defaultFileSize       = 64 << 20
	defaultFilesMax       = 16
	defaultGroupBytesMax  = 4 << 20
	defaultReferenceBytes = 256 << 10
	defaultLazyDelay      = 50 * time.Millisecond

	pageSize      = 4 << 10
	growingEnough = 256 << 10 // size of a growing file that triggers the preallocation of a spare
	spareFilesMin = 2         // files kept for reuse, if that many were used
	buffersMax    = 8         // buffers of groups between submission and the sync of the log
	behindMax     = 4096      // groups on the disk that wait for the sync of a reference
	freeGroupsMax = 64        // groups kept for reuse
	spaceRetry    = 50 * time.Millisecond
	fullRetry     = 100 * time.Millisecond
	yieldMax      = 5 * time.Millisecond // after a yield that takes longer, the writer rarely yields
)

func (o *Options) setDefaults() {
	if o.FileSize == 0 {
		o.FileSize = defaultFileSize
	}
	o.FileSize = max(o.FileSize, 2*headerBlock)
	if o.FilesMax == 0 {
		o.FilesMax = defaultFilesMax
	}
	o.FilesMax = max(o.FilesMax, 2)
	if o.GroupBytesMax == 0 {
		o.GroupBytesMax = defaultGroupBytesMax
	}
	if o.ReferenceBytes == 0 {
		o.ReferenceBytes = defaultReferenceBytes
	}
	if o.LazyDelay == 0 {
		o.LazyDelay = defaultLazyDelay
	}
	if o.Remove == nil {
		o.Remove = o.FS.Remove
	}
	if o.Clock == nil {
		o.Clock = clock.System{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
	if o.OnFull == nil {
		o.OnFull = func() {}
	}
}
