package decide

import (
	"slices"
	"time"

	"chronik/internal/cluster/metadata"
)

const (
	// loadMemory is how long a disk's highest load counts. While a disk is stalled by its load, it
	// completes little, and so reports little.
	loadMemory = 10 * time.Second
	// proofTime is how long a disk must carry a load without trouble, to prove that it can. The
	// kernel writes dirty pages back within that time.
	proofTime = 30 * time.Second
	// enduredMemory is how long a stall counts from which a disk has recovered under load.
	enduredMemory = time.Minute
)

// diskLoad is the work of a disk in bytes per second. Reads also count on their own: only leaders
// have them, and a few can saturate a disk that is busy writing.
type diskLoad struct{ all, reads int64 }

// exceeds reports whether l is clearly more work.
func (l diskLoad) exceeds(other diskLoad) bool {
	return exceeds(l.all, other.all, lightLoad) || exceeds(l.reads, other.reads, lightLoad/4)
}

// diskRecord is what a disk has done lately, according to its broker's heartbeats.
type diskRecord struct {
	all, reads peak[int64]

	proven    diskLoad  // its mean load in its last proofTime without trouble
	calmSince time.Time // the beginning of the next such time
	calmSum   diskLoad  // of the calmBeats heartbeats since then
	calmBeats int64

	loadedAt time.Time // when it last had more than a light load
	stall    time.Duration
	endured  peak[time.Duration] // the stalls that began under load, and have ended
}

func (r *diskRecord) note(now time.Time, hb *metadata.Heartbeat) {
	load := diskLoad{all: hb.DiskBytesPerSecond, reads: hb.DiskReadBytesPerSecond}
	r.all.note(now, load.all, loadMemory)
	r.reads.note(now, load.reads, loadMemory)
	r.noteCalm(now, load, hb.DiskLatency < slowLatency && hb.SyncAge < crawlLatency)

	var ended time.Duration
	recovered := hb.SyncAge < r.stall/2 // otherwise another operation is nearly as old
	if recovered && now.Sub(r.loadedAt) <= r.stall+stallMemory {
		ended = r.stall
	}
	r.endured.note(now, ended, enduredMemory)
	r.stall = hb.SyncAge
	if load.exceeds(diskLoad{}) {
		r.loadedAt = now
	}
}

func (r *diskRecord) noteCalm(now time.Time, load diskLoad, calm bool) {
	if calm && !r.calmSince.IsZero() {
		r.calmSum.all += load.all
		r.calmSum.reads += load.reads
		r.calmBeats++
		if now.Sub(r.calmSince) < proofTime {
			return
		}
		r.proven = diskLoad{all: r.calmSum.all / r.calmBeats, reads: r.calmSum.reads / r.calmBeats}
	}
	r.calmSince = now
	r.calmSum = diskLoad{}
	r.calmBeats = 0
}

// exceedsProven reports whether the disk does more than it has proven to manage. The margin is
// small, because a disk that is asked for three times as much may be able to do only a little more.
func (r *diskRecord) exceedsProven() bool {
	load := r.load()
	return load.all > r.proven.all*11/10 || load.reads > r.proven.reads*11/10+lightLoad/4
}

// load returns the highest rates within loadMemory.
func (r *diskRecord) load() diskLoad { return diskLoad{all: r.all.highest(), reads: r.reads.highest()} }

// peak has the recent values that no later one has reached, so the first is the highest.
type peak[N ~int64] []reading[N]

type reading[N ~int64] struct {
	at    time.Time
	value N
}

func (p *peak[N]) note(now time.Time, value N, memory time.Duration) {
	*p = slices.DeleteFunc(*p, func(r reading[N]) bool { return r.value <= value || now.Sub(r.at) > memory })
	*p = append(*p, reading[N]{now, value})
}

func (p *peak[N]) highest() N {
	if len(*p) == 0 {
		return 0
	}
	return (*p)[0].value
}
