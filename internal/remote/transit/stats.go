package transit

import (
	"sync/atomic"
	"time"
)

type counters struct {
	relayed, small, diverted atomic.Int64
	uploads, uploadErrors    atomic.Int64
	downloads, downloadErrs  atomic.Int64
}

// Stats are counters since the start. Bytes are those of batches, once for each follower.
type Stats struct {
	RelayedBytes  int64 // sent through the bucket
	SmallBytes    int64 // sent over the network, because that was cheaper
	DivertedBytes int64 // sent over the network, because this node or the follower could not use the bucket

	Uploads, UploadErrors     int64
	Downloads, DownloadErrors int64
}

// Stats returns the counters.
func (r *Relay) Stats() Stats {
	c := &r.stats
	return Stats{
		RelayedBytes: c.relayed.Load(), SmallBytes: c.small.Load(), DivertedBytes: c.diverted.Load(),
		Uploads: c.uploads.Load(), UploadErrors: c.uploadErrors.Load(),
		Downloads: c.downloads.Load(), DownloadErrors: c.downloadErrs.Load(),
	}
}

// fallbackGap is the time without diverted bytes after which a [Fallback] has ended.
const fallbackGap = time.Minute

// Fallback is a period in which records take the network because the bucket cannot be used.
type Fallback struct {
	Since, Last time.Time
	Bytes       int64
	Cause       error // the latest one
}

func (r *Relay) divertLocked(bytes int, cause error) {
	if bytes == 0 {
		return
	}
	r.stats.diverted.Add(int64(bytes))
	f, now := &r.mu.fallback, r.o.Clock.Now()
	if now.Sub(f.Last) > fallbackGap {
		*f = Fallback{Since: now}
	}
	f.Last, f.Bytes, f.Cause = now, f.Bytes+int64(bytes), cause
}

// Fallback returns the current period, if records have been diverted in the last minute.
func (r *Relay) Fallback() (f Fallback, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.fallback, r.o.Clock.Now().Sub(r.mu.fallback.Last) <= fallbackGap
}
