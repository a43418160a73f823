package store

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/storage/log"
)

// Appended bytes are written from the segments to the disk soon afterwards, a small piece at a
// time, as fast as producers write. Otherwise a sync would write a large amount at once, and the
// group commits of all nodes on that disk would wait for it.
//
// Each piece costs CPU time, so pieces grow with the load: from 64 KiB to 256 KiB under a bulk
// load, and to 1 MiB once checkpoints show that the disk stores that much within milliseconds.
//
// The same goroutines write the segments' tails. While the node spares the page cache, they do so
// directly, and drop the old pages of segments that have no tail.

const (
	// writeBackUnit is the default of Options.WriteBackBytes.
	writeBackUnit = 64 << 10
	// writeBackMost is the size of a bulk load's pieces, in multiples of writeBack.unit. It also
	// limits how many bytes of one write count against writeBack.due.
	writeBackMost = 4
	// writeBackFast replaces writeBackMost while checkpoints cover fastCheckpointRate bytes a
	// second.
	writeBackFast      = 16
	fastCheckpointRate = 128 << 20
	// writeBackDirect is the size of the pieces that tails write directly, if the pool has room.
	writeBackDirect = 16
	// fastestCheckpointRate shows a bulk load on a fast disk, if the WAL does not see the load.
	fastestCheckpointRate = 300e6
	// keptPages is how much of all segments' ends stays in the page cache under such a load.
	keptPages = 128 << 20
	// writeBackQueue is the number of partitions that can wait. A partition that does not fit is
	// queued again by a later append.
	writeBackQueue = 1024
	// writeBackProcessors is the number of processors whose appends one goroutine can write back.
	writeBackProcessors = 8
	// directLoops is the number of goroutines that join them for direct writes, which block.
	directLoops = 3
)

// writeBack queues the partitions that have at least Options.WriteBackBytes of unwritten bytes.
// Partitions that grow at the same rate become due at the same time. To avoid a burst, the queue is
// worked off only as fast as new bytes are appended.
type writeBack struct {
	unit  int64 // see Options.WriteBackBytes
	queue chan *Partition
	due   atomic.Int64 // bytes appended, minus the bytes written back for them
	wake  chan struct{}
	join  chan struct{} // wakes one of the directLoops

	fast           atomic.Bool  // see writeBackFast
	busy           atomic.Int64 // partitions that the last checkpoint has synced
	fastestUntil   atomic.Int64 // see fastestCheckpointRate; in nanoseconds since 1970
	lastCheckpoint time.Time    // when it ended; guarded by Store.syncSlot
}

// checkpointed records that a checkpoint has synced that many appended bytes.
func (w *writeBack) checkpointed(bytes int64, now time.Time) {
	took := now.Sub(w.lastCheckpoint)
	w.fast.Store(float64(bytes) > took.Seconds()*fastCheckpointRate)
	if float64(bytes) > took.Seconds()*fastestCheckpointRate {
		w.fastestUntil.Store(now.Add(2 * took).UnixNano())
	}
	w.lastCheckpoint = now
}

// bulkPiece returns the size of a bulk load's pieces.
func (w *writeBack) bulkPiece() int64 {
	if w.fast.Load() {
		return writeBackFast * w.unit
	}
	return writeBackMost * w.unit
}

func (w *writeBack) init(unit int64) {
	w.unit, w.queue, w.wake = unit, make(chan *Partition, writeBackQueue), make(chan struct{}, 1)
	w.join = make(chan struct{}, 1)
}

// directPiece returns the size of the pieces that tails write directly.
func (s *Store) directPiece() int64 {
	unit := s.writeBack.unit
	return max(min(s.files.DirectPiece(), writeBackDirect*unit), unit)
}

// countForWriteBack counts an append. A bulk load gets larger pieces, which cost fewer writes.
func (s *Store) countForWriteBack(p *Partition, at *log.Placement, bulk bool) {
	w := &s.writeBack
	switch {
	case at.InMemory && s.sparesCache():
		piece := s.directPiece()
		w.appended(p, at.Length, piece, (at.Position+at.Length)%piece)
	case bulk:
		w.appended(p, at.Length, w.bulkPiece(), 0)
	default:
		w.appended(p, at.Length, w.unit, 0)
	}
}

// appended counts n bytes. If they complete a piece, rest of them begin the next one.
func (w *writeBack) appended(p *Partition, n, piece, rest int64) {
	if p.sinceWriteBack.Add(n) >= piece {
		select {
		case w.queue <- p:
			p.sinceWriteBack.Store(rest)
		default:
		}
	}
	switch {
	case w.due.Add(n) < w.unit:
	case len(w.queue) == 0:
		w.due.Store(0)
	default:
		chans.Signal(w.wake)
	}
}

func (s *Store) writeBackLoop(wake <-chan struct{}) {
	for {
		select {
		case <-wake:
		case <-s.stop:
			return
		}
		if err := s.writeDue(); err != nil {
			s.fail(err)
			return
		}
	}
}

// writeDue writes the bytes that are due. An error means that pages may be lost, as after a failed
// sync.
func (s *Store) writeDue() error {
	w := &s.writeBack
	for w.due.Load() >= w.unit {
		select {
		case p := <-w.queue:
			if len(w.queue) > 0 && s.sparesCache() {
				chans.Signal(w.join)
			}
			segment := p.segment.Load()
			n, err := segment.WriteBackPieces(s.directPiece())
			if err != nil {
				return err
			}
			if s.dropsPages(p) {
				segment.DropWrittenBack(n, max(keptPages/max(w.busy.Load(), 1), 2*w.bulkPiece()))
			}
			// Count only part of a long range: group commits have synced most of it.
			n = min(n, w.bulkPiece())
			w.due.Add(-n)
			s.wal.WroteBeside(n)
		default:
			w.due.Store(0)
		}
	}
	return nil
}
