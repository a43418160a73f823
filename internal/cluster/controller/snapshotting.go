package controller

import (
	"fmt"
	"iter"
	"math"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/space"
	"chronik/internal/storage/wal"
)

// snapshotWindow is the number of chunks of a snapshot that are written before the loop waits for
// the disk.
const snapshotWindow = 4

// snapshotting keeps the metadata WAL short: when the WAL has grown, the image is written as a
// snapshot, between other writes, and everything before the snapshot is released.
type snapshotting struct {
	grown     int64      // bytes appended since the last snapshot
	size      int64      // size of the last snapshot, in bytes
	index     uint64     // Raft index of the last snapshot
	due       bool       // take a snapshot whatever the size
	positions []position // journal positions of the appends after the last snapshot, oldest first

	// The snapshot being written; meta is nil if there is none.
	meta    *raftpb.SnapshotMetadata
	image   *metadata.Image
	begin   wal.LSN
	written int64 // bytes so far
	next    func() ([]byte, bool)
	end     func()
}

func (s *snapshotting) appended(at position) {
	s.grown += at.size
	s.positions = append(s.positions, at)
}

func (s *snapshotting) stop() {
	if s.meta != nil {
		s.end()
		s.meta = nil
	}
}

// considerSnapshot begins a snapshot when the log has outgrown both snapshotBytes and the last
// snapshot. This bounds the cost of snapshots, and of startup, to a small multiple of the image's
// size.
func (l *loop) considerSnapshot() {
	s := &l.snapshot
	index, term := uint64(l.image.Offset()), l.imageTerm
	if s.meta != nil || l.err != nil || index <= s.index { // s.index is ahead while a snapshot is being installed
		return
	}
	if l.o.Space != nil && l.o.Space.Room(space.Metadata) <= s.size { // the reserve files are for deletions
		return
	}
	// A snapshot that is due at the start waits until this node's broker has registered. It is then
	// written without pauses, so that even a short-lived process completes it.
	due := s.due && (l.leading == 0 || l.commands.decided)
	window := snapshotWindow
	if due {
		window = math.MaxInt
	} else if s.grown < max(l.o.snapshotBytes, s.size) {
		return
	}
	meta := &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: l.confState}
	l.deletions.save(l.image)
	l.beginSnapshot(meta, l.image, window)
}

// beginSnapshot writes the beginning of a snapshot. The rest follows as chunks become durable.
func (l *loop) beginSnapshot(meta *raftpb.SnapshotMetadata, img *metadata.Image, window int) {
	s := &l.snapshot
	payload, err := appendSnapshotBegin(nil, 0, meta, l.hardState)
	if err != nil {
		l.fail(err)
		return
	}
	s.meta, s.image = meta, img
	s.next, s.end = iter.Pull(img.Snapshot())
	s.written, s.due, s.index = 0, false, meta.GetIndex()
	s.grown = 0 // later appends count towards the next snapshot
	s.begin = l.write(payload, func() {}).at
	if l.marks() && !l.marked { // the mark comes first, because a snapshot of this level implies one
		l.marked = true
		l.after(func() { l.continueSnapshot(meta, window) })
		return
	}
	l.continueSnapshot(meta, window)
}

func (l *loop) continueSnapshot(meta *raftpb.SnapshotMetadata, window int) {
	s := &l.snapshot
	if s.meta != meta { // another snapshot has replaced this one
		return
	}
	index := meta.GetIndex()
	for range window {
		var chunk []byte
		var more bool
		l.compute(func() { chunk, more = s.next() })
		if !more {
			l.write(appendSnapshotEnd(nil, index), func() { l.endSnapshot(meta) })
			return
		}
		s.written += int64(len(chunk))
		l.write(appendSnapshotChunk(nil, index, chunk), func() {})
	}
	l.after(func() { l.continueSnapshot(meta, window) })
}

// endSnapshot releases everything before a durable snapshot, except entries after its index.
func (l *loop) endSnapshot(meta *raftpb.SnapshotMetadata) {
	s := &l.snapshot
	if s.meta != meta {
		return
	}
	s.end()
	s.meta = nil
	s.size = s.written
	for len(s.positions) > 0 && s.positions[0].last <= meta.GetIndex() {
		s.positions = s.positions[1:]
	}
	from := s.begin
	if len(s.positions) > 0 {
		from = min(from, s.positions[0].at)
	}
	l.journal.release(from)
	l.o.Logger.Debug("metadata snapshot", "offset", meta.GetIndex(), "topics", s.image.TopicCount())
}

// installSnapshot replaces log and image by a snapshot from the leader, which no longer has the
// entries that this node lacks.
func (l *loop) installSnapshot(snap *raftpb.Snapshot) {
	img, err := metadata.DecodeSnapshot(snap.GetData())
	if err != nil {
		l.fail(err)
		return
	}
	if id := string(img.Lineage()); l.o.Start.ClusterID != "" && id != l.o.Start.ClusterID {
		l.fail(fmt.Errorf("received metadata of cluster %s while joining cluster %s", id, l.o.Start.ClusterID))
		return
	}
	unapplied, err := l.unapplied()
	if err != nil {
		l.fail(err)
		return
	}
	l.deletions.noteSnapshot(l.image, unapplied, img)
	l.deletions.save(img)
	meta := snap.GetMetadata()
	l.snapshot.stop()
	l.snapshot.positions, l.snapshot.grown, l.snapshot.index, l.snapshot.due = nil, 0, meta.GetIndex(), false
	l.lastIndex = meta.GetIndex()
	l.writeSnapshot(snapshotInstalled, meta, img, func(begin wal.LSN) {
		if err := l.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: meta}); err != nil {
			l.fail(err)
			return
		}
		l.image, l.imageTerm, l.confState = img.Succeeding(l.image), meta.GetTerm(), meta.GetConfState()
		l.bus.Reset(l.image)
		l.journal.release(begin)
	})
}

// writeSnapshot writes a complete snapshot before any later payload.
func (l *loop) writeSnapshot(flags uint64, meta *raftpb.SnapshotMetadata, img *metadata.Image, done func(begin wal.LSN)) {
	payload, err := appendSnapshotBegin(nil, flags, meta, l.hardState)
	if err != nil {
		l.fail(err)
		return
	}
	nothing := func() {}
	begin := l.write(payload, nothing).at
	l.snapshot.size = 0
	for chunk := range img.Snapshot() {
		l.snapshot.size += int64(len(chunk))
		l.write(appendSnapshotChunk(nil, meta.GetIndex(), chunk), nothing)
	}
	l.stored = entryID{meta.GetTerm(), meta.GetIndex()}
	l.marked = l.marked || img.Has(compat.MetadataMarks)
	l.write(appendSnapshotEnd(nil, meta.GetIndex()), func() { done(begin) })
}
