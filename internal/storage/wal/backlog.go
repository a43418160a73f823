package wal

import (
	"math"
	"sync/atomic"
)

// When the disk falls behind, the log takes in all that waits, and writes it once.
//
// Suppose that producers have 40 MB in flight for 100 partitions. A group of copies is full at
// 4 MiB, so each share has 40 KB, and the rest waits in the sockets, where the log cannot see it.
// So after a few full groups, the log stores the entries of busy streams by reference. Their heads
// never fill a group, all 40 MB reach the segments, and each sync of a segment covers hundreds of
// KB. If the syncs turn out to cover little, or the disk has caught up, the log copies again.
//
// Other streams are still copied, so that they do not wait for the segments. The log does not
// limit the backlog: package intake does, for batches of all sizes.

const (
	// behindGroups is the number of consecutive large groups that show that the disk is behind. A
	// single burst has fewer.
	behindGroups = 3
	// behindRounds is the number of consecutive rounds of syncs, or groups, with little to do after
	// which the log copies again.
	behindRounds = 3
	// thinGroups is the number of groups for which a fast disk gets no backlog after one whose
	// syncs have covered little. Such syncs cost it more than the copies, but a slow disk gains
	// even by them.
	thinGroups = 256
	// busyStreams is the number of equal streams that still count as busy. If more are busy between
	// two calls of Release, all are copied: a power loss is likely to break the last reference of
	// each, and the owner must then sync their files before it serves.
	busyStreams = 256
)

// backlogLimits are sizes in bytes. They follow Options.ReferenceBytes, which says what a sync is
// worth. The comments have the defaults.
type backlogLimits struct {
	entry  int64 // 4 KiB: smaller entries are copied, because a producer with a backlog fills its batches
	share  int64 // 128 KiB have to wait for each file
	least  int64 // 4 MiB have to wait in all.
	window int64 // 16 MiB: a stream is busy if it has a busyStreams-th of that many recent bytes
}

func newBacklogLimits(o *Options) backlogLimits {
	reference := o.ReferenceBytes
	if reference < 0 || o.OwnDisk { // copies on another disk cost the referenced files nothing
		reference = 1 << 50
	}
	return backlogLimits{entry: reference / 64, share: reference / 2, least: 16 * reference, window: 64 * reference}
}

// backlog decides whether the disk is behind, and which entries are then stored by reference.
// Guarded by Log.mu, except for behind and the limits, which are constant.
type backlog struct {
	limits    backlogLimits
	lastGroup int64       // size of the group that is or was last being written
	groups    int         // see behindGroups
	rounds    int         // see behindRounds
	thin      int         // counts down from thinGroups
	behind    atomic.Bool // rounds is positive
	since     LSN         // the log has been behind since this record
	written   uint64      // sequence number of the last group that was written
	referred  int64       // size of the bodies that it has stored by reference, and that are not durable
	lastRound int64       // the value of referred at the end of the last round; it halves at most
	submitted int64       // size of all bodies so far

	releases               uint16 // calls of Release
	streams, streamsBefore int    // streams that were busy since the last Release, and before it
}

// streamLoad is a stream's part of the backlog's state. It is small because each partition has one.
// If a number wraps around, one stream is misjudged for a while.
type streamLoad struct {
	bytes   int32  // size of the stream's bodies in its last window
	counted uint16 // backlog.releases plus 1 when the stream was last added to backlog.streams
	window  uint8  // the number of that window
	wasBusy bool   // the stream was busy in the window before
}

// addSize adds to a size that stops at 2 GiB.
func addSize(size int32, n int) int32 { return int32(min(int64(size)+int64(n), math.MaxInt32)) }

// loadWith returns a stream's load with another body of n bytes, and whether the stream is then
// busy.
func (b *backlog) loadWith(s streamLoad, n int) (_ streamLoad, busy bool) {
	enough := b.limits.window / busyStreams
	if window := uint8(b.submitted / b.limits.window); window != s.window {
		s.wasBusy = window == s.window+1 && int64(s.bytes) >= enough
		s.window, s.bytes = window, 0
	}
	s.bytes = addSize(s.bytes, n)
	return s, s.wasBusy || int64(s.bytes) >= enough
}

// count counts a stream's body of n bytes.
func (b *backlog) count(s *streamLoad, n int) {
	var busy bool
	*s, busy = b.loadWith(*s, n)
	if busy && s.counted != b.releases+1 {
		s.counted = b.releases + 1
		b.streams++
	}
	b.submitted += int64(n)
}

// takes reports whether a stream's next body, of n bytes, is part of the backlog.
func (b *backlog) takes(s *Stream, n int) bool {
	_, busy := b.loadWith(s.load, n)
	// A producer that awaits each acknowledgement has no backlog, however much it sends.
	queues := s.group > b.written || s.referenced >= b.since
	few := max(b.streams, b.streamsBefore) <= busyStreams
	return b.mayTake(n) && busy && queues && few
}

// mayTake is the part of takes that needs no lock.
func (b *backlog) mayTake(n int) bool { return b.behind.Load() && int64(n) >= b.limits.entry }

// groupTaken is called when the writing of a group begins. Its records have waited together with
// those of the group before. If the disk keeps up, they have not waited for it; see diskLoad.
func (b *backlog) groupTaken(g *group, diskKeepsUp, diskIsFast bool) {
	if b.rounds == 0 {
		b.since = g.first
		b.lastRound = 2 * b.limits.window // most of a new backlog is still in the sockets
	}
	waited := b.lastGroup + int64(len(g.buf))
	b.lastGroup = int64(len(g.buf))
	b.groups++
	muchForEach := g.full || waited >= int64(len(g.members))*b.limits.share
	b.thin = max(b.thin-1, 0)
	if diskKeepsUp || diskIsFast && b.thin > 0 || waited < b.limits.least || !muchForEach {
		b.groups = 0
	}
	if b.groups >= behindGroups || b.referred == 0 { // otherwise filesSynced judges
		b.judge(b.groups >= behindGroups)
	}
}

// judge records whether much has waited for a group, or for a round of syncs.
func (b *backlog) judge(much bool) {
	if b.rounds = max(b.rounds-1, 0); much {
		b.rounds = behindRounds
	}
	b.behind.Store(b.rounds > 0)
}

// filesSynced is called after a round of syncs, before its groups are finished.
func (b *backlog) filesSynced(files int) {
	b.lastRound = max(b.referred, b.lastRound/2)
	if b.referred > 0 {
		b.judge(b.referred >= max(b.limits.least, int64(files)*b.limits.share))
		if b.rounds == 0 {
			b.thin = thinGroups
		}
	}
}

// bytesPerFile returns how much the sync of one of the backlog's files may have to write. What the
// last round has acknowledged is about to be replaced, so it counts, too.
func (b *backlog) bytesPerFile(files int) int64 { return max(b.referred, b.lastRound) / int64(files) }

// InBacklog reports whether the stream's next body, of n bytes, would be stored by reference
// because the disk is behind. The owner should then write it to the file that the entry refers to.
func (l *Log) InBacklog(s *Stream, n int) bool {
	b := &l.mu.backlog
	if !b.mayTake(n) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return b.takes(s, n)
}

// joinsBacklogLocked counts an entry, and reports whether it is to be stored by reference because
// the disk is behind.
func (l *Log) joinsBacklogLocked(e *Entry) bool {
	b, n := &l.mu.backlog, len(e.Body)
	if e.Stream == nil || n == 0 {
		return false
	}
	joins := b.takes(e.Stream, n) && e.Reference != nil && !e.Lazy
	b.count(&e.Stream.load, n)
	return joins
}
