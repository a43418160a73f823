package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
)

// With sync=interval an append is acknowledged while it exists only in its segment, in the page
// cache. The page cache survives a kill, but the WAL's pending group does not. Suppose that the WAL
// on the disk ends at offset 100, and the leader has acknowledged up to 130 when it is killed. A
// recovery that stopped at the WAL's end would discard 30 acknowledged records. So the file
// "unlogged" (format-node.md) lists the logs to which a leader appends in this way,
// and recovery keeps the valid batches that follow in their segments.
//
// This applies only within the same boot of the machine, so the file needs no sync. After a power
// loss the segments may be inconsistent with each other: one may keep the commit marker of a
// transaction whose records another has lost. If the system has no boot ID, only the WAL counts.

const (
	unloggedMagic     = "CHRNUNLG\x01\x00" // the last two bytes are the format version
	unloggedEntrySize = 16 + 4 + 8 + 4
)

// unloggedEntry names a leader epoch and a generation of a log (its count of truncations and
// resets). Recovery keeps the segment's batches of that epoch and generation even if the WAL does
// not have them.
type unloggedEntry struct {
	id         kafka.TopicPartition
	generation uint64
	epoch      kafka.LeaderEpoch
}

func (e *unloggedEntry) encode(b []byte) []byte {
	b = append(b, e.id.Topic[:]...)
	b = binary.LittleEndian.AppendUint32(b, uint32(e.id.Partition))
	b = binary.LittleEndian.AppendUint64(b, e.generation)
	return binary.LittleEndian.AppendUint32(b, uint32(e.epoch))
}

func unloggedHeader(boot string) []byte {
	return append(binary.LittleEndian.AppendUint16([]byte(unloggedMagic), uint16(len(boot))), boot...)
}

// decodeUnlogged returns the entries of a file that was written in the given boot.
func decodeUnlogged(b []byte, boot string) (entries []unloggedEntry) {
	b, same := bytes.CutPrefix(b, unloggedHeader(boot))
	for c := cursor.LittleEndian(b); same && c.Len() >= unloggedEntrySize; {
		entries = append(entries, unloggedEntry{id: c.TopicPartition(), generation: c.Uint64(), epoch: c.LeaderEpoch()})
	}
	return entries
}

// unloggedSlot is the position of a partition's unloggedEntry in the file.
type unloggedSlot struct {
	index   int
	written unloggedEntry
}

// unloggedSlots allocates the slots in the file.
type unloggedSlots struct {
	count int
	free  []int
}

func (u *unloggedSlots) take() *unloggedSlot {
	if n := len(u.free); n > 0 {
		index := u.free[n-1]
		u.free = u.free[:n-1]
		return &unloggedSlot{index: index}
	}
	u.count++
	return &unloggedSlot{index: u.count - 1}
}

func (u *unloggedSlots) release(slot *unloggedSlot) {
	if slot != nil {
		u.free = append(u.free, slot.index)
	}
}

// noteUnlogged writes the partition's entry in the file "unlogged", once for each generation and
// leader epoch. If it returns false, the append has to wait for the WAL. The caller holds the slot
// p.appending.
func (p *Partition) noteUnlogged(generation uint64, epoch kafka.LeaderEpoch) bool {
	if p.s.boot == "" {
		return true
	}
	// Batches of this epoch may have been truncated. They can reappear if a write to the disk
	// fails, and only their epoch could tell them from new batches.
	if epoch < p.uncut {
		return false
	}
	if p.unlogged == nil {
		p.s.mu.Lock()
		p.unlogged = p.s.mu.unlogged.take()
		p.s.mu.Unlock()
	}
	e := unloggedEntry{p.id, generation, epoch}
	if p.unlogged.written == e {
		return true
	}
	if err := p.s.writeUnlogged(p.unlogged.index, e); err != nil {
		p.s.o.Logger.Debug("cannot list a log that is ahead of the WAL", "partition", p.name(), "error", err)
		return false
	}
	p.unlogged.written = e
	return true
}

func (s *Store) writeUnlogged(index int, e unloggedEntry) error {
	name := path.Join(s.o.Dir, unloggedName)
	file, err := s.o.FS.Create(name)
	if errors.Is(err, fs.ErrExist) {
		file, err = s.o.FS.OpenReadWrite(name)
	}
	if err != nil {
		return err
	}
	header := unloggedHeader(s.boot)
	// The goroutine that created the file may not have written the header yet.
	if _, err = file.WriteAt(header, 0); err == nil {
		_, err = file.WriteAt(e.encode(nil), int64(len(header)+index*unloggedEntrySize))
	}
	return errors.Join(err, file.Close())
}

// removeUnlogged removes the file "unlogged" of the last process after the recovery, unless the
// next start needs its entries.
func (s *Store) removeUnlogged() error {
	if s.mu.unlogged.count > 0 {
		return nil
	}
	name, err := anyOf(s.o.FS, s.o.Dir, unloggedName)
	if name == "" {
		return err
	}
	return s.o.FS.Remove(name)
}

// findUnlogged sets plan.unlogged for the logs that have both an entry in the file "unlogged" or
// "bypass" and bytes after their last record in the WAL. If "bypass" is damaged, or the WAL has
// lost its end, any log may continue.
func (r *recovery) findUnlogged() error {
	fsys := r.s.o.FS
	b, err := vfs.ReadFile(fsys, path.Join(r.s.o.Dir, unloggedName))
	if vfs.Unreadable(err) {
		r.s.o.Logger.Error("cannot recover the unsynced records of topics with sync=interval", "error", err)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var entries []unloggedEntry
	if r.s.wal.Lost() != nil {
		for id, pl := range r.plans {
			entries = append(entries, unloggedEntry{id: id, generation: pl.generation, epoch: log.AnyEpoch})
		}
	}
	if r.s.bypass.unsure {
		all := generations{}
		for id := range r.s.mu.partitions {
			all[id] = r.plans[id].generation
		}
		r.s.bypass.mu.inherited = all
	}
	inBoot := decodeUnlogged(b, r.s.boot)
	for _, e := range inBoot {
		if pl := r.plans[e.id]; pl != nil && pl.generation == e.generation {
			pl.killed = true
			if pl.pending { // keep the file, and add new entries after these
				r.s.mu.unlogged.count = len(inBoot)
			}
		}
	}
	entries = append(entries, inBoot...)
	bypassing := r.s.bypass.inherited()
	for _, id := range bypassing.sorted() {
		entries = append(entries, unloggedEntry{id: id, generation: bypassing[id], epoch: log.AnyEpoch})
	}
	for _, e := range entries {
		pl := r.plans[e.id]
		if pl == nil || pl.deleted || pl.generation != e.generation {
			continue
		}
		if log.MayContinue(fsys, r.s.partitionDir(e.id), pl.logged()) {
			pl.unlogged, pl.referenced = &e, true
		}
	}
	return nil
}

// applyUnlogged recovers the batches that reached a log's segments but not the WAL.
func (r *recovery) applyUnlogged(pl *plan) error {
	if pl.unlogged == nil || pl.ended {
		return nil
	}
	l, err := r.open(pl)
	if err != nil {
		return err
	}
	pl.p.log.Store(l)
	n, batches, err := l.ReplayUnlogged(pl.unlogged.epoch, pl.killed)
	if n > 0 {
		r.salvaged.Add(batches)
		r.bytes.Add(n)
		r.diverged.Store(true)
	}
	if err != nil {
		return err
	}
	for _, e := range pl.laterEpochs {
		if err := pl.p.addEpoch(l, e); err != nil {
			return err
		}
	}
	return nil
}

// checkSalvaged ends the recovery, before any log is truncated, if the WAL has lost synced records
// and the segments do not have a batch for each of them.
func (r *recovery) checkSalvaged(replayed []*plan) error {
	lost := r.s.wal.Lost()
	if lost == nil {
		return nil
	}
	if slices.ContainsFunc(replayed, func(pl *plan) bool { return pl.err != nil }) {
		return r.countFailures()
	}
	if r.salvaged.Load() < lost.Records {
		return fmt.Errorf("%w. %s", &lost.CorruptionError, r.s.layout.ifLost())
	}
	r.s.o.Logger.Error("the end of the write-ahead log is damaged; using the batches in the segments. Check the disk",
		"error", &lost.CorruptionError, "batches", r.salvaged.Load())
	return nil
}
