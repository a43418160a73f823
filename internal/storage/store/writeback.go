package store

import (
	"sync/atomic"

	"chronik/internal/base/chans"
)

// Appended bytes are written from the segments to the disk soon afterwards, a small piece at a
// time, as fast as producers write. Otherwise a sync would write a large amount at once, and the
// group commits of all nodes on that disk would wait for it.

const (
	// writeBackUnit is the default of Options.WriteBackBytes.
	writeBackUnit = 64 << 10
	// writeBackMost caps the units that one write is charged against writeBack.due.
	writeBackMost = 4
	// writeBackQueue is the number of partitions that can wait. A partition that does not fit is
	// queued again by a later append.
	writeBackQueue = 1024
)

// writeBack queues the partitions that have at least a unit of unwritten bytes. Partitions that
// grow at the same rate become due at the same time. To avoid a burst, the queue is worked off only
// as fast as new bytes are appended.
type writeBack struct {
	unit  int64 // see Options.WriteBackBytes
	queue chan *Partition
	due   atomic.Int64 // bytes appended and not yet matched by writes
	wake  chan struct{}
}

func (w *writeBack) init(unit int64) {
	w.unit, w.queue, w.wake = unit, make(chan *Partition, writeBackQueue), make(chan struct{}, 1)
}

func (w *writeBack) appended(p *Partition, n int64) {
	if n >= p.s.o.Config.WALReferenceMinBytes { // synced by the WAL's group commit
		return
	}
	if p.sinceWriteBack.Add(n) >= w.unit {
		select {
		case w.queue <- p:
			p.sinceWriteBack.Store(0)
		default:
		}
	}
	if w.due.Add(n) >= w.unit {
		chans.Signal(w.wake)
	}
}

func (s *Store) writeBackLoop() {
	for {
		select {
		case <-s.writeBack.wake:
		case <-s.stop:
			return
		}
		if err := s.writeBack.write(); err != nil {
			s.fail(err)
			return
		}
	}
}

// write writes the bytes that are due. An error means that pages may be lost, as after a failed
// sync.
func (w *writeBack) write() error {
	for w.due.Load() >= w.unit {
		select {
		case p := <-w.queue:
			n, err := p.segment.Load().WriteBack()
			if err != nil {
				return err
			}
			w.due.Add(-min(n, writeBackMost*w.unit)) // most of a longer range was synced by group commits
		default:
			w.due.Store(0)
		}
	}
	return nil
}
