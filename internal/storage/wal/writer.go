package wal

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"runtime"

	"chronik/internal/base/chans"
	"chronik/internal/base/vfs"
)

var errRecordTooLarge = fmt.Errorf("record exceeds the limit of %d bytes of the write-ahead log", recordBytesMax)

// write is the writer goroutine. It writes and syncs each pending group, and completes it or passes
// it to the completer.
func (l *Log) write() {
	defer l.done.Done()
	defer close(l.references)
	for g := l.take(); g != nil; g = l.take() {
		ok := l.writeAndComplete(g)
		l.endWriting()
		if !ok {
			return
		}
	}
}

// Commit makes the pending group durable, including entries of other submitters. If no group is
// being written, Commit writes the group on the caller's goroutine, which avoids a switch to the
// writer. If a group is being written, or if the pending group is already requested or has entries
// stored by reference, Commit requests it from the writer and returns at once. It does nothing if
// all entries are lazy (Entry.Lazy).
func (l *Log) Commit() {
	l.mu.Lock()
	g := l.mu.filling
	if g == nil || !g.wanted || l.mu.err != nil {
		l.mu.Unlock()
		return
	}
	if l.mu.writing || l.mu.preparing || g.urgent || len(g.refs) > 0 || l.inCompleter.Load() > 0 {
		l.urgeLocked(g)
		l.mu.Unlock()
		return
	}
	l.beginLocked()
	l.mu.Unlock()
	l.writeAndComplete(g)
	l.endWriting()
}

// Request makes the writer sync the pending group, unless all its entries are lazy (Entry.Lazy). It
// returns at once.
func (l *Log) Request() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.mu.filling; g != nil && g.wanted {
		l.urgeLocked(g)
	}
}

// beginLocked takes the pending group for writing.
func (l *Log) beginLocked() {
	l.assertTakenLocked(l.mu.filling)
	l.copies.Wait()
	l.mu.backlog.groupTaken(l.mu.filling, l.disk.keepsUp.Load(), l.SparesCache())
	l.mu.nextAt += align(int64(len(l.mu.filling.buf)))
	l.mu.filling, l.mu.writing = nil, true
	l.room.Broadcast()
}

func (l *Log) endWriting() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.writing = false
	l.wakeWriterLocked()
}

// wakeWriterLocked signals only if there is work. Otherwise every Commit would needlessly wake the
// writer, and another processor with it.
func (l *Log) wakeWriterLocked() {
	if g := l.mu.filling; g != nil && g.urgent || l.mu.closed || l.mu.err != nil {
		l.work.Signal()
	}
}

// writeAndComplete writes a group and starts its completion. It returns false if the log failed.
func (l *Log) writeAndComplete(g *group) bool {
	if len(g.refs) > 0 { // the completer goroutine syncs the referenced files in parallel
		l.inCompleter.Add(1)
		l.references <- g
	}
	deferred := len(g.refs) > 0
	if err := l.writeGroup(g); err != nil {
		l.fail(err)
		if deferred {
			g.walDone <- struct{}{}
		}
		return false
	}
	if l.inCompleter.Load() > 0 {
		l.mu.Lock()
		l.freeBufferLocked(g)
		l.mu.Unlock()
	}
	for deferred && l.uncalled.Load() > 0 {
		// Wait for the completer to catch up. Otherwise it would run the callbacks of this and
		// later groups only after the sync of the references.
		<-l.called
	}
	// Callbacks must not delay the next group. If a group is waiting, the completer runs the
	// callbacks, and also those of later groups until it has caught up, which keeps the callbacks
	// in order.
	behind := l.inCompleter.Load() > 0
	if g.direct = l.uncalled.Load() > 0 || !behind && l.waiting(); g.direct {
		l.uncalled.Add(1)
	} else {
		l.completeDirect(g)
	}
	switch {
	case deferred:
		g.walDone <- struct{}{}
	case behind || g.direct:
		l.inCompleter.Add(1)
		g.walDone <- struct{}{}
		l.references <- g
	default:
		l.finish(g)
	}
	return true
}

// waiting reports whether the next group has been requested.
func (l *Log) waiting() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.filling != nil && l.mu.filling.urgent
}

// take returns the next requested group, or nil when the log ends.
func (l *Log) take() *group {
	l.mu.Lock()
	defer l.mu.Unlock()
	yielded := false
	for ; ; l.mu.turns++ {
		g := l.mu.filling
		requested := g != nil && g.count > 0 && (g.urgent || l.mu.closed)
		switch {
		case l.mu.writing, l.mu.preparing: // Commit or prepare is writing, and signals when done
			l.work.Wait()
		case l.mu.err != nil, l.mu.closed && !requested:
			return nil
		case !requested:
			l.work.Wait()
		case !yielded:
			yielded = true
			l.yieldLocked()
		default:
			l.beginLocked()
			return g
		}
	}
}

// yieldLocked lets goroutines that are about to submit run first, so that their entries share the
// sync. Without such goroutines, yielding takes no time. If other goroutines run so long that
// yielding delays the group, the writer spends at most 1% of its time yielding.
func (l *Log) yieldLocked() {
	began := l.o.Clock.Now()
	if began.Before(l.yieldAt) {
		return
	}
	l.mu.Unlock()
	runtime.Gosched()
	l.mu.Lock()
	if now := l.o.Clock.Now(); now.Sub(began) >= yieldMax {
		l.yieldAt = now.Add(100 * now.Sub(began))
	}
}

// writeGroup writes and syncs a group.
func (l *Log) writeGroup(g *group) error {
	padded, began := align(int64(len(g.buf))), l.o.Clock.Now()
	f, err := l.place(g, padded)
	if err != nil {
		return err
	}
	l.expectAt(location{f, f.position + padded})
	started := l.stats.syncStarted(l.o.Clock.Now())
	err = f.f.Datasync()
	ended := l.o.Clock.Now()
	l.expectAt(location{})
	if err != nil {
		return fmt.Errorf("sync write-ahead log %s: %w", f.name, err)
	}
	l.stats.syncEnded(started, ended, g.count, int(padded))
	f.position += padded
	l.disk.synced(padded, started.Add(-l.waitedFor(g, began, started)), ended)
	l.groupSynced(f, g, ended.Sub(started))
	if l.o.OnSynced != nil {
		return l.o.OnSynced(g.end())
	}
	return nil
}

// place writes a group, and returns its file.
func (l *Log) place(g *group, padded int64) (*file, error) {
	f, err := l.fileFor(padded, g.first)
	if err != nil {
		return nil, err
	}
	r := rescue{bytes: padded}
	if err := l.writeTo(f, g, padded, &r); !errors.Is(err, errNoRoom) {
		return f, err
	}
	if err := l.abandon(f); err != nil {
		return nil, err
	}
	if f, err = l.startReserve(r.name, g.first); err != nil {
		return nil, err
	}
	return f, l.writeTo(f, g, padded, nil)
}

func (l *Log) writeTo(f *file, g *group, padded int64, r *rescue) error {
	if err := assertPlace(f, g); err != nil {
		return err
	}
	if g.aligned = l.writesDirectly(len(g.buf)); g.aligned {
		g.alignTo(f.position)
	}
	until := l.referencesUntil.Load()
	l.confirmer.declared.Store(until)
	sealGroup(g.buf, g.crc, f.header, g.count, g.first, LSN(until))
	// Pad the write to a page boundary. For a partial page that is not cached, the kernel would
	// first have to read the page from the disk.
	whole := max(padded, min(wholePages(f.position+padded), f.size)-f.position)
	size := len(g.buf)
	b := append(g.buf, make([]byte, int(whole)-size)...)
	g.buf = b[:size]
	if p := g.prepared; p.file == f {
		if err := l.writeAt(f, b[p.to:], f.position+int64(p.to), g.directEnd(f), r); err != nil {
			return err
		}
		b = b[:p.from]
	}
	return l.writeAt(f, b, f.position, g.directEnd(f), r)
}

// writeAt retries while there is no space. That is safe because the same bytes go to the same place
// and no sync has failed.
func (l *Log) writeAt(f *file, b []byte, at, directEnd int64, r *rescue) error {
	if !f.growing { // where overwriting needs space, a reserve file has none either
		r = nil
	}
	return l.whileFull("write", f.name, r, func() error {
		return l.writeBytes(f, b, at, directEnd)
	})
}

// whileFull repeats do while it lacks space or open files. With r, it returns errNoRoom instead
// once the log has got a reserve file.
func (l *Log) whileFull(what, name string, r *rescue, do func() error) error {
	for warned := false; ; warned = true {
		err := do()
		if err == nil {
			if warned {
				l.waits.Store(nil)
				l.o.Logger.Info("write-ahead log resumed", "file", name)
			}
			return nil
		}
		if !vfs.Temporary(err) {
			return fmt.Errorf("%s write-ahead log %s: %w", what, name, err)
		}
		if vfs.NoSpace(err) {
			if ok, err := l.tryRescue(r, warned); ok || err != nil {
				l.waits.Store(nil)
				return cmp.Or(err, errNoRoom)
			}
		}
		if !warned {
			l.waits.Store(new(err))
			l.o.Logger.Error("write-ahead log is blocked: no space left on the disk, or too many open files", "file", name, "error", err)
		}
		if l.o.OwnDisk {
			// The first request frees nothing if a referenced file is still being synced.
			if !warned || l.releasable() {
				l.o.OnFull()
			}
			l.dropSpare()
		}
		if !l.sleep(spaceRetry) {
			return fmt.Errorf("%s write-ahead log %s: %w", what, name, err)
		}
	}
}

// completeDirect calls OnDurable for the group's streams that wait for no referenced file. If a
// stream still waits for a file of an earlier group, its new end is added to its state in that
// group, and is reported as soon as the file is synced.
func (l *Log) completeDirect(g *group) {
	l.mu.Lock()
	l.mu.backlog.written = g.sequence
	for i := range g.members {
		switch m := &g.members[i]; {
		case m.lastRef != nil:
			m.stream.unsynced = m
		case m.stream.unsynced != nil:
			m.behind, m.stream.unsynced.end, m.stream.unsynced.extended = true, m.end, true
		}
	}
	l.mu.Unlock()
	for i := range g.members {
		if m := &g.members[i]; m.lastRef == nil && !m.behind {
			m.stream.OnDurable(m.end)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.assertWrittenLocked(g)
	l.mu.written = g.end()
	l.wakeLocked()
}

// completeReferenced calls a stream's OnDurable once its referenced files in a group are synced. It
// repeats the call while later groups raise m.end, which keeps the stream's callbacks in order.
func (l *Log) completeReferenced(m *member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for more := true; more; more = m.extended {
		end := m.end
		m.extended = false
		l.mu.Unlock()
		m.stream.OnDurable(end)
		l.mu.Lock()
	}
	if m.stream.unsynced == m {
		m.stream.unsynced = nil
	}
}

// complete is the completer goroutine. It syncs referenced files and finishes groups in order.
// Groups that arrive during a round of syncs share the next round.
func (l *Log) complete() {
	defer l.done.Done()
	var groups []*group
	synced := map[Reference]LSN{}
	for g := range l.references {
		groups = append(groups[:0], g)
		var err error
		if len(g.refs) > 0 {
			for range len(l.references) {
				groups = append(groups, <-l.references)
			}
			err = l.syncRound(groups, synced)
		}
		maps.DeleteFunc(synced, func(_ Reference, below LSN) bool { return below <= groups[len(groups)-1].end() })
		for _, g := range groups {
			l.completed(g, err)
		}
	}
}

// completed finishes a group in the completer once the writer has synced it. err is the result of
// syncing the files that it refers to.
func (l *Log) completed(g *group, err error) {
	<-g.walDone
	if err != nil {
		l.fail(err)
	}
	if g.direct {
		if l.Err() == nil {
			l.completeDirect(g)
		}
		if l.uncalled.Add(-1) == 0 {
			chans.Signal(l.called)
		}
	}
	l.finish(g)
	l.inCompleter.Add(-1)
}

// finish ends a group that is completely on the disk, in order. It does nothing once the log has
// failed, because the failed sync may belong to a reference of an earlier group.
func (l *Log) finish(g *group) {
	if l.Err() != nil {
		return
	}
	l.referencesUntil.Store(uint64(g.end()))
	if len(g.refs) > 0 {
		l.confirmer.referred.Store(uint64(g.end()))
		l.confirm()
		if l.Err() != nil { // a final confirmation may have left this group out
			return
		}
	}
	for i := range g.members {
		if m := &g.members[i]; m.lastRef != nil {
			l.completeReferenced(m)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.assertDurableLocked(g)
	l.mu.durable = g.end()
	l.mu.backlog.referred -= g.backlog
	l.mu.rate.stored(g, l.Bulk(), l.o.Clock.Now())
	l.wakeLocked()
	l.freeBufferLocked(g)
	l.confirmLaterLocked()
	if len(l.mu.free) < freeGroupsMax {
		g.reset()
		l.mu.free = append(l.mu.free, g)
	}
}
