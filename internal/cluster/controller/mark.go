package controller

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/chans"
	"chronik/internal/base/compat"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/storage/wal"
)

// A metadata WAL that has lost its end looks like one that a crash has ended. So a file next to its
// directory, the mark, says how far the WAL has come. The mark is written after each sync of the
// WAL, so it is never ahead of an intact one, and before Raft learns of the sync, so it covers
// every entry and vote that other nodes know of. Its own sync follows at once, but nothing waits
// for it. refill.go says what a node does if its WAL is behind the mark.

// entryID identifies a Raft entry.
type entryID struct{ term, index uint64 }

// before reports whether a log that ends at e is less up to date, in Raft's sense, than one that
// ends at o.
func (e entryID) before(o entryID) bool {
	return cmp.Or(cmp.Compare(e.term, o.term), cmp.Compare(e.index, o.index)) < 0
}

func (e entryID) String() string { return fmt.Sprintf("entry %d of term %d", e.index, e.term) }

// mark is the content of the mark (format-metadata-wal.md). The zero value stands
// for a missing or damaged file.
type mark struct {
	member     uint64 // this node's Raft ID
	term, vote uint64
	last       entryID
	alone      bool // this node is the only voter, so no other node need have its entries
}

var markFormat = vfs.Format{Magic: "CHRNMMRK", Version: 1, HeaderSize: 8 + 2 + 5*8 + 2, Order: binary.LittleEndian}

func (m mark) encode() []byte {
	b := markFormat.Begin(0)
	for _, n := range []uint64{m.member, m.term, m.vote, m.last.term, m.last.index} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	flags := uint16(0)
	if m.alone {
		flags = 1
	}
	return markFormat.Seal(binary.LittleEndian.AppendUint16(b, flags))
}

func (m mark) exists() bool { return m.member != 0 }

// markName returns the path of the mark of the metadata WAL in dir.
func markName(dir string) string { return dir + ".mark" }

func readMark(fsys vfs.FS, dir string) (mark, error) {
	b, err := vfs.ReadFile(fsys, markName(dir))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, vfs.ErrTooLarge) || vfs.Unreadable(err) {
		return mark{}, nil
	}
	if err != nil {
		return mark{}, fmt.Errorf("read the mark of the metadata WAL: %w", err)
	}
	return decodeMark(b), nil
}

// ownMark reads the mark, and ignores that of another data directory.
func (o *Options) ownMark() (mark, error) {
	m, err := readMark(o.FS, o.Dir)
	if m.member != transport.RaftID(o.Directory) {
		return mark{}, err
	}
	return m, err
}

// decodeMark returns the zero mark for a damaged file.
func decodeMark(b []byte) mark {
	c, err := markFormat.Open(b)
	if err != nil {
		return mark{}
	}
	return mark{member: c.Uint64(), term: c.Uint64(), vote: c.Uint64(), last: entryID{c.Uint64(), c.Uint64()}, alone: c.Uint16() == 1}
}

// marker keeps the mark up to date.
type marker struct {
	fs     vfs.FS
	name   string
	failed func(error)
	found  mark // the content when the journal was opened

	// Owned by the WAL's writer.
	file    vfs.File // nil until the first write
	written mark

	dirty   chan struct{} // wakes syncLoop
	synced  sync.WaitGroup
	syncErr error // owned by syncLoop while that runs

	mu struct {
		sync.Mutex
		expected []expectedMark // oldest first
	}
}

// expectedMark becomes true when a record of the WAL is durable.
type expectedMark struct {
	at wal.LSN
	mark
}

func (k *marker) expect(at wal.LSN, m mark) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.expected = append(k.mu.expected, expectedMark{at, m})
}

// reached returns the newest mark that a WAL with this end has made true.
func (k *marker) reached(end wal.LSN) (m mark) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(k.mu.expected) > 0 && k.mu.expected[0].at < end {
		m = k.mu.expected[0].mark
		k.mu.expected = k.mu.expected[1:]
	}
	return m
}

// advance is wal.Options.OnSynced. On a full disk the mark falls behind, because the node needs its
// metadata to free space.
func (k *marker) advance(end wal.LSN) error {
	m := k.reached(end)
	if !m.exists() || m == k.written {
		return nil
	}
	err := k.write(m)
	if err != nil && !vfs.Temporary(err) {
		return fmt.Errorf("write the mark of the metadata WAL: %w", err)
	}
	return nil
}

// write overwrites the mark in place. It is smaller than a sector, so a power loss does not tear
// it.
func (k *marker) write(m mark) error {
	if k.file == nil {
		if err := k.open(m); err != nil {
			return err
		}
	}
	if _, err := k.file.WriteAt(m.encode(), 0); err != nil {
		return err
	}
	k.written = m
	chans.Signal(k.dirty)
	return nil
}

// open opens the file. If there is no valid one, it first creates it with the content m.
func (k *marker) open(m mark) error {
	if _, err := k.fs.Stat(k.name); err != nil || !k.found.exists() {
		if err := vfs.ReplaceFile(k.fs, k.name, m.encode()); err != nil {
			return err
		}
	}
	file, err := k.fs.OpenReadWrite(k.name)
	if err != nil {
		return err
	}
	k.file = file
	k.dirty = make(chan struct{}, 1)
	k.synced.Go(k.syncLoop)
	return nil
}

func (k *marker) syncLoop() {
	for range k.dirty {
		if err := k.file.Datasync(); err != nil && !vfs.Temporary(err) {
			k.syncErr = fmt.Errorf("sync the mark of the metadata WAL: %w", err)
			k.failed(k.syncErr)
			return
		}
	}
}

// close waits for the last sync. The WAL must be closed.
func (k *marker) close() error {
	if k.file == nil {
		return nil
	}
	close(k.dirty)
	k.synced.Wait()
	file := k.file
	k.file = nil
	return errors.Join(k.syncErr, file.Close())
}

// markOf returns the mark of a WAL with this state.
func markOf(member uint64, r *recovered) mark {
	return mark{
		member: member, term: r.hardState.GetTerm(), vote: r.hardState.GetVote(),
		last: r.lastEntry(), alone: onlyVoter(r.meta.GetConfState(), member),
	}
}

// mark returns what the mark may say once all payloads so far are durable.
func (l *loop) mark() mark {
	m := mark{member: l.id, term: l.hardState.GetTerm(), vote: l.hardState.GetVote(), last: l.stored, alone: onlyVoter(l.confState, l.id)}
	if m.last.before(l.refill.floor) { // the next process must know of the loss, too
		m.last, m.alone = l.refill.floor, false
	}
	return m
}

// marks reports whether this node keeps a mark.
func (l *loop) marks() bool {
	return (l.marked || l.image.Has(compat.MetadataMarks)) && !l.refill.unbounded
}

func onlyVoter(cs *raftpb.ConfState, id uint64) bool {
	return slices.Equal(cs.GetVoters(), []uint64{id}) && len(cs.GetVotersOutgoing()) == 0
}
