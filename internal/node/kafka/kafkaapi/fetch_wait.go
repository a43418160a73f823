package kafkaapi

import (
	"context"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// With few records and a high min.bytes, a fetch pauses between reads instead of reading after each
// commit. The pause grows with the number of partitions.
const (
	fetchPause             = 5 * time.Millisecond
	fetchPausePerPartition = 20 * time.Microsecond
)

// await reads whenever records arrive, until there is enough data, an error, or a timeout. It
// returns false if the connection ended.
func (f *fetch) await(ctx context.Context, wait time.Duration, minBytes, maxBytes int) bool {
	timer := f.h.Clock.NewTimer(wait)
	defer timer.Stop()
	signal := make(chan struct{}, 1)
	f.wake = signal
	f.watch(f.entries)
	defer f.unwatch()
	f.skipsIdle = true
	for { // the watch is set before each read, so that no signal is missed
		if f.readOnce(minBytes, maxBytes) || f.mustReturn() {
			return true
		}
		select {
		case <-signal:
			if f.hasRecords() {
				clock.Sleep(ctx, f.h.Clock, min(wait, fetchPause+time.Duration(len(f.entries))*fetchPausePerPartition))
			}
		case <-timer.C():
			f.skipsIdle = false // the lease may have ended, for which there is no signal
			f.readOnce(minBytes, maxBytes)
			return !f.holdsAnyBack() || clock.Sleep(ctx, f.h.Clock, holdBackSlack)
		case <-ctx.Done():
			return false
		}
	}
}

func (f *fetch) watch(entries []fetchEntry) {
	for i := range entries {
		if p := entries[i].partition; p != nil {
			p.Watch(f.wake)
		}
	}
}

func (f *fetch) unwatch() {
	for i := range f.entries {
		if p := f.entries[i].partition; p != nil {
			p.Unwatch(f.wake)
		}
	}
}

// hasRecords reports whether there are records to return.
func (f *fetch) hasRecords() bool {
	for i := range f.entries {
		if e := &f.entries[i]; e.size > 0 && !f.holdsBack(e) {
			return true
		}
	}
	return false
}

// holdsBack reports whether an entry has only the empty batch at its log's end, and the client may
// be one that does not advance past it. The batch then does not end the wait. KafkaJS (up to
// version 11 of Fetch) would otherwise ask again without a pause, and kafka-go (up to 10) would go
// back to offset 1, which it does unless the response comes after its maximum wait.
func (f *fetch) holdsBack(e *fetchEntry) bool { return e.onlyEmpty && f.req.version < 12 }

// holdBackSlack extends such a wait, because kafka-go has rounded it down to milliseconds.
const holdBackSlack = 5 * time.Millisecond

// hideEmptyEnd tells kafka-go that the log ends where the client is, if only empty batches follow.
// With an explicit MaxWait, it would go back to offset 1 however late the batch comes, and it takes
// a response without batches below the high watermark for a broken connection.
func (f *fetch) hideEmptyEnd() {
	if !f.req.kafkaGo || !f.entries[0].onlyEmpty {
		return
	}
	e := &f.entries[0]
	e.records.Release()
	e.size, e.highWatermark, e.lastStable = 0, e.from, min(e.lastStable, e.from)
}

func (f *fetch) holdsAnyBack() bool {
	for i := range f.entries {
		if f.holdsBack(&f.entries[i]) {
			return true
		}
	}
	return false
}

// pending reports whether records are being downloaded from the bucket. Downloads delay only a
// response without other records.
func (f *fetch) pending() bool {
	for i := range f.entries {
		if f.entries[i].pending {
			return true
		}
	}
	return false
}

// A partition counts as idle once nothing was written for quietWaits times the client's maximum
// wait. With a factor of 1, one wait would make the partition idle, so a repeated fetch of the same
// records would not wait.
const quietWaits = 4

// recordsAreOld reports whether no partition of the fetch has had new records recently, so that
// waiting for more records than were found is pointless.
func (f *fetch) recordsAreOld(wait time.Duration) bool {
	if !f.hasRecords() || f.began.Sub(f.sleeping.lastChange) < quietWaits*wait {
		return false
	}
	for i := range f.entries {
		if p := f.entries[i].partition; p != nil && p.Quiet() < quietWaits*wait {
			return false
		}
	}
	return true
}

// mustReturn reports whether the response must not wait: there is an error, a diverging epoch, a
// closer replica, or nothing to wait for.
func (f *fetch) mustReturn() bool {
	waiting := f.sleeping.partitions > 0
	for i := range f.entries {
		e := &f.entries[i]
		if e.refused {
			continue
		}
		if e.code != 0 && !e.pending || e.diverging != nil || e.readReplica != kafka.NoLeader {
			return true
		}
		waiting = true
	}
	return !waiting
}

// readOnce reads the entries in order, up to maxBytes in total. It reports whether there is
// enough to respond: minBytes, or as much as fits. The first batch is returned even if it exceeds
// all limits, so that a consumer always makes progress.
//
// A response contains whole batches, so a partition with more data than its limit rarely reaches
// the limit exactly. Such a partition counts as full.
func (f *fetch) readOnce(minBytes, maxBytes int) (enough bool) {
	defer f.work(f.workBegins())
	f.admit()
	left, first := max(0, maxBytes), true
	got := 0
	room := f.sleeping.room
	for i := range f.entries {
		e := &f.entries[i]
		if e.refused || e.partition == nil {
			continue
		}
		share := int(e.maxBytes)
		if !f.skipsIdle || !e.stillIdle() {
			e.clear()
			f.readEntry(e, min(share, left), first)
		}
		if e.more || e.full && left < share {
			enough = true
		}
		if e.full {
			got += max(e.size, share)
		} else if !f.holdsBack(e) {
			got += e.size
		}
		room += share
		if e.size > 0 {
			first = first && e.onlyEmpty // or a large batch of another partition might never be first
			left = max(0, left-e.size)
		}
	}
	return enough || got >= min(minBytes, max(room, 1))
}
