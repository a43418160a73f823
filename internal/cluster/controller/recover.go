package controller

import (
	"fmt"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/compat"
	"chronik/internal/base/cursor"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/wal"
)

// recovered is the state that results from replaying a metadata WAL.
type recovered struct {
	image     *metadata.Image          // the image of the last complete snapshot; nil if there is none
	meta      *raftpb.SnapshotMetadata // Raft's metadata of the last complete snapshot
	hardState *raftpb.HardState
	entries   []*raftpb.Entry // the entries after the snapshot, without gaps
	bytes     int64           // total size of the payloads that hold entries after the snapshot
	positions []position
	size      int64   // size of the snapshot, in bytes
	begin     wal.LSN // where the snapshot begins in the journal; 0 if it did not come from the journal
	crowded   bool    // the WAL has many files, which a new snapshot would release
	joining   bool    // this node was joining and has no metadata yet

	// The snapshot that is being read.
	reader    *metadata.SnapshotReader
	begun     *raftpb.SnapshotMetadata
	begunSize int64
	begunAt   wal.LSN
	installed bool
}

// position is the place of an append in the journal.
type position struct {
	at   wal.LSN
	last uint64
	size int64
}

// add handles the next payload.
func (r *recovered) add(at wal.LSN, payload []byte) error {
	in := cursor.BigEndian(payload)
	var err error
	switch version, kind := in.Uint8(), in.Uint8(); {
	case in.Err() != nil:
		err = endOfPayload(&in)
	case version != payloadVersion:
		err = fmt.Errorf("%w: format version %d, this release reads version %d", errPayload, version, payloadVersion)
	case kind == payloadAppend:
		err = r.append(at, &in, int64(len(payload)))
	case kind == payloadSnapshotBegin:
		meta, hardState := &raftpb.SnapshotMetadata{}, &raftpb.HardState{}
		flags := in.Uvarint()
		readMessage(&in, meta)
		readMessage(&in, hardState)
		if err = endOfPayload(&in); err == nil {
			r.reader, r.begun, r.installed = &metadata.SnapshotReader{}, meta, flags&snapshotInstalled != 0
			r.begunSize, r.begunAt = 0, at
			r.setHardState(hardState)
		}
	case kind == payloadSnapshotChunk:
		index, chunk := in.Uvarint(), in.Rest()
		// Ignore the rest of a snapshot whose beginning was in a WAL file that has been deleted.
		if err = endOfPayload(&in); err == nil && r.begun != nil && index == r.begun.GetIndex() {
			r.begunSize += int64(len(chunk))
			err = r.reader.Add(chunk)
		}
	case kind == payloadSnapshotEnd:
		index := in.Uvarint()
		if err = endOfPayload(&in); err == nil && r.begun != nil && index == r.begun.GetIndex() {
			err = r.install()
		}
	default:
		err = fmt.Errorf("%w: unknown kind %d; a newer release may have written it", errPayload, kind)
	}
	if err != nil {
		return fmt.Errorf("metadata WAL, record %d: %w", at, err)
	}
	return nil
}

func (r *recovered) setHardState(hs *raftpb.HardState) {
	if !raft.IsEmptyHardState(hs) {
		r.hardState = hs
	}
}

func (r *recovered) append(at wal.LSN, in *cursor.Cursor, size int64) error {
	hardState := &raftpb.HardState{}
	readMessage(in, hardState)
	var entries []*raftpb.Entry
	for n := in.Uvarint(); n > 0 && in.Err() == nil; n-- {
		e := &raftpb.Entry{}
		readMessage(in, e)
		entries = append(entries, e)
	}
	if err := endOfPayload(in); err != nil {
		return err
	}
	r.setHardState(hardState)
	if len(entries) == 0 {
		return nil
	}
	first := entries[0].GetIndex()
	for len(r.entries) > 0 && r.entries[len(r.entries)-1].GetIndex() >= first {
		r.entries = r.entries[:len(r.entries)-1]
	}
	if n := len(r.entries); n > 0 && r.entries[n-1].GetIndex() != first-1 {
		// The entries in between were deleted from the WAL, normally because a snapshot covers
		// them. If none does, check reports the gap.
		r.entries = nil
	}
	r.entries = append(r.entries, entries...)
	r.positions = append(r.positions, position{at: at, last: entries[len(entries)-1].GetIndex(), size: size})
	return nil
}

func (r *recovered) install() error {
	img, err := r.reader.Image()
	if err != nil {
		return err
	}
	if uint64(img.Offset()) != r.begun.GetIndex() {
		return fmt.Errorf("snapshot has offset %d, its header says %d", img.Offset(), r.begun.GetIndex())
	}
	r.image, r.meta, r.size, r.begin = img, r.begun, r.begunSize, r.begunAt
	r.reader, r.begun = nil, nil
	if r.installed {
		r.entries, r.positions = nil, nil
	}
	return nil
}

// check completes the recovery: it drops entries that the snapshot covers, and checks that the
// remaining entries follow the snapshot without a gap.
func (r *recovered) check() error {
	if r.image == nil {
		switch {
		case len(r.entries) > 0:
		case r.begun.GetIndex() == 1 || r.hardState == nil && r.begun == nil:
			*r = recovered{} // the WAL is empty, or the node stopped while forming the cluster
			return nil
		case r.begun == nil || r.installed: // the node stopped before it received a complete snapshot
			*r = recovered{joining: true, hardState: r.hardState}
			return nil
		}
		return fmt.Errorf("%w: no complete snapshot", errIncomplete)
	}
	index := r.meta.GetIndex()
	for len(r.entries) > 0 && r.entries[0].GetIndex() <= index {
		r.entries = r.entries[1:]
	}
	if len(r.entries) > 0 && r.entries[0].GetIndex() != index+1 {
		return fmt.Errorf("%w: entries %d to %d are missing", errIncomplete, index+1, r.entries[0].GetIndex()-1)
	}
	for len(r.positions) > 0 && r.positions[0].last <= index {
		r.positions = r.positions[1:]
	}
	for _, p := range r.positions {
		r.bytes += p.size
	}
	if r.hardState == nil {
		r.hardState = &raftpb.HardState{}
	}
	if r.hardState.GetCommit() < index {
		r.hardState.Commit = &index // a snapshot holds only committed entries
	}
	last := r.last()
	if r.begun != nil && r.installed && r.hardState.GetCommit() > last {
		r.hardState.Commit = &last // the commit index was for a received snapshot that is incomplete
	}
	if r.hardState.GetCommit() > last {
		return fmt.Errorf("%w: entry %d is committed, but the last one is %d", errIncomplete, r.hardState.GetCommit(), last)
	}
	return nil
}

// needed returns the first position in the journal that is still needed, 0 if it is unknown.
func (r *recovered) needed() wal.LSN {
	if len(r.positions) > 0 {
		return min(r.begin, r.positions[0].at)
	}
	return r.begin
}

// last returns the index of the last entry.
func (r *recovered) last() uint64 { return r.meta.GetIndex() + uint64(len(r.entries)) }

// lastEntry returns the last entry; the zero value if there are no metadata.
func (r *recovered) lastEntry() entryID {
	if n := len(r.entries); n > 0 {
		return entryID{r.entries[n-1].GetTerm(), r.last()}
	}
	return entryID{r.meta.GetTerm(), r.last()}
}

// Inspection is the content of the metadata WAL of a stopped node.
type Inspection struct {
	// Image is the result of applying all later entries to the last snapshot, even those that this
	// node did not know to be committed.
	Image *metadata.Image
	// Committed is the commit index known to the node; on a single node all entries are committed.
	Committed      metadata.Offset
	CommittedImage *metadata.Image // the image at Committed
	SnapshotOffset metadata.Offset
	Member         uint64 // this node's Raft ID according to the mark; 0 without one
	Term           uint64 // the newest Raft term
	LastTerm       uint64 // the term of the last entry
	Quorums        Quorums
	Entries        []InspectedEntry
	// Loss says what the WAL lacks according to its mark; nil if nothing.
	Loss error
	// Abstains means that the node may have lost entries, and so may wait for voters that are gone.
	Abstains bool
}

// InspectedEntry is a Raft entry after the snapshot.
type InspectedEntry struct {
	Offset metadata.Offset
	Term   uint64
	// Ignored marks an entry that has no effect, because it was committed in a different term than
	// it was decided in.
	Ignored bool
	Data    []byte // as Raft replicates it
}

// Inspect reads the metadata WAL in a directory of a stopped node without changing it. Damage is an
// error.
func Inspect(fsys vfs.FS, dir string) (*Inspection, error) {
	r, _, err := readClosed(fsys, dir)
	if err != nil {
		return nil, err
	}
	m, err := readMark(fsys, dir)
	if err != nil {
		return nil, err
	}
	in := r.inspection()
	in.Member = m.member
	in.Term = max(in.Term, m.term)
	in.Loss = r.loss(dir, m)
	in.Abstains = in.Loss != nil || !m.exists() && r.image.Has(compat.MetadataMarks)
	for _, e := range r.entries {
		if err := in.add(e); err != nil {
			return nil, err
		}
	}
	return in, nil
}

// readClosed recovers the content of a metadata WAL that is not open.
func readClosed(fsys vfs.FS, dir string) (*recovered, wal.Inspection, error) {
	r := &recovered{}
	found, err := wal.Inspect(fsys, dir, 0, func(rec wal.Record) error { return r.add(rec.LSN, rec.Data) })
	if err != nil {
		return nil, found, advised(err)
	}
	if err := r.check(); err != nil {
		return nil, found, advised(err)
	}
	if r.image == nil {
		return nil, found, fmt.Errorf("%w in %s", ErrNoMetadata, dir)
	}
	return r, found, nil
}

// inspection describes the snapshot, without the entries after it.
func (r *recovered) inspection() *Inspection {
	return &Inspection{
		Image:          r.image,
		Committed:      metadata.Offset(r.hardState.GetCommit()),
		SnapshotOffset: r.image.Offset(),
		Term:           r.hardState.GetTerm(),
		CommittedImage: r.image,
		LastTerm:       r.meta.GetTerm(),
		Quorums:        quorumsOf(r.meta.GetConfState()),
	}
}

func (in *Inspection) add(e *raftpb.Entry) error {
	out := InspectedEntry{Offset: metadata.Offset(e.GetIndex()), Term: e.GetTerm(), Data: e.GetData()}
	var entry *pb.Entry
	var err error
	switch {
	case e.GetType() != raftpb.EntryNormal:
		var change raftpb.ConfChangeI
		if change, entry, err = decodeConfChange(e); err == nil {
			in.Quorums = in.Quorums.reconfigured(change.AsV2().GetChanges(), out.Offset <= in.Committed)
		}
	case len(e.GetData()) > 0:
		entry, err = metadata.DecodeEntry(e.GetData())
		out.Ignored = entry.GetTerm() != e.GetTerm()
	}
	if err != nil {
		return fmt.Errorf("entry %d: %w", out.Offset, err)
	}
	if out.Ignored {
		entry = nil
	}
	in.Image, _ = in.Image.Apply(out.Offset, entry)
	if out.Offset <= in.Committed {
		in.CommittedImage = in.Image
	}
	in.LastTerm = out.Term
	in.Entries = append(in.Entries, out)
	return nil
}
