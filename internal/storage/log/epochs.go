package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"
	"sort"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// epochHistory has the start of each leader epoch (KIP-101). Epochs and offsets both ascend.
//
// A follower uses its leader's history to find where their logs diverge. Suppose that the follower
// has offsets 0 to 119, all in epoch 4, and the leader's history says that epoch 5 began at 100.
// Then offsets 100 to 119 were written by the old leader and never committed, and the follower
// truncates them. Comparing log ends could not show this: the new leader may have written other
// records at the same offsets.
type epochHistory []kafka.EpochOffset

// last returns the newest entry.
func (h epochHistory) last() kafka.EpochOffset {
	if len(h) == 0 {
		return kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.NoOffset}
	}
	return h[len(h)-1]
}

// assign adds an epoch that begins at an offset, and removes contradicting entries: an epoch
// without records is replaced. It reports whether the history changed.
func (h *epochHistory) assign(e kafka.EpochOffset) bool {
	if last := h.last(); len(*h) > 0 && last.Epoch == e.Epoch && e.Offset >= last.Offset {
		return false
	}
	for n := len(*h); n > 0 && ((*h)[n-1].Epoch >= e.Epoch || (*h)[n-1].Offset >= e.Offset); n-- {
		*h = (*h)[:n-1]
	}
	*h = append(*h, e)
	return true
}

// truncateEnd removes the epochs that begin at or after end, and reports whether there were any.
func (h *epochHistory) truncateEnd(end kafka.Offset) bool {
	n := sort.Search(len(*h), func(i int) bool { return (*h)[i].Offset >= end })
	changed := n < len(*h)
	*h = (*h)[:n]
	return changed
}

// truncateStart removes the epochs that end at or below start. The epoch that contains start keeps
// its original start offset. Otherwise, in a log that has become empty, it would look like an epoch
// without records. Lookups limit their results to the log's start instead.
func (h *epochHistory) truncateStart(start kafka.Offset) bool {
	n := sort.Search(len(*h), func(i int) bool { return (*h)[i].Offset > start })
	if n <= 1 {
		return false
	}
	*h = slices.Clone((*h)[n-1:])
	return true
}

// endOf returns the largest epoch that is not above the requested one, and the offset at which that
// epoch ends, like Kafka's OffsetForLeaderEpoch (KIP-279).
func (h epochHistory) endOf(epoch kafka.LeaderEpoch, logStart, logEnd kafka.Offset) kafka.EpochOffset {
	none := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.NoOffset}
	if epoch == kafka.NoLeaderEpoch || len(h) == 0 {
		return none
	}
	if h.last().Epoch == epoch {
		return kafka.EpochOffset{Epoch: epoch, Offset: logEnd}
	}
	higher := sort.Search(len(h), func(i int) bool { return h[i].Epoch > epoch })
	switch higher {
	case len(h):
		return none
	case 0: // the epoch is older than all known ones, so it ends where the log begins
		return kafka.EpochOffset{Epoch: epoch, Offset: max(h[0].Offset, logStart)}
	}
	return kafka.EpochOffset{Epoch: h[higher-1].Epoch, Offset: h[higher].Offset}
}

// at returns the epoch of the record at offset.
func (h epochHistory) at(offset kafka.Offset) kafka.LeaderEpoch {
	n := sort.Search(len(h), func(i int) bool { return h[i].Offset > offset })
	if n == 0 {
		return kafka.NoLeaderEpoch
	}
	return h[n-1].Epoch
}

// contradicts reports whether the last batch of an index interval has another leader epoch than the
// history says.
func (h epochHistory) contradicts(s *segment, e *entry, logStart kafka.Offset) bool {
	file, err := s.data.acquire()
	if err != nil {
		return false
	}
	defer s.data.release()
	last := lastHeader(s, file, e)
	return last.next > logStart && last.epoch >= 0 && last.epoch != h.at(last.base)
}

// The file has a header, the entries and a checksum (format-epochs.md).
const (
	epochsHeaderSize = 24
	epochsEntrySize  = 12
)

var epochsFormat = vfs.Format{Magic: "chronEPO", Version: 1, HeaderSize: epochsHeaderSize, Order: binary.BigEndian}

// encode returns the content of the file. It includes the log's generation, so that a file from
// before the last truncation can be recognized.
func (h epochHistory) encode(generation uint64) []byte {
	b := epochsFormat.Begin(len(h) * epochsEntrySize)
	b = append(b, 0, 0)
	b = binary.BigEndian.AppendUint32(b, uint32(len(h)))
	b = binary.BigEndian.AppendUint64(b, generation)
	for _, e := range h {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Offset))
	}
	return epochsFormat.Seal(b)
}

func decodeEpochs(b []byte) (h epochHistory, generation uint64, err error) {
	c, err := epochsFormat.Open(b)
	if err != nil {
		return nil, 0, err
	}
	c.Skip(2)
	n, generation := c.Uint32(), c.Uint64()
	if int64(c.Len()) != int64(n)*epochsEntrySize {
		return nil, 0, fmt.Errorf("%d entries do not match the file size of %d bytes", n, len(b))
	}
	h = make(epochHistory, 0, n)
	for i := range int(n) {
		e := c.EpochOffset()
		if last := h.last(); e.Epoch < 0 || e.Offset < 0 || i > 0 && (e.Epoch <= last.Epoch || e.Offset <= last.Offset) {
			return nil, 0, fmt.Errorf("entry %d is out of order", i)
		}
		h = append(h, e)
	}
	return h, generation, nil
}

// AppendEpochs appends the epochs of a ResetState or CompactedRange as the WAL and the replication
// streams encode them: a count and the entries, little-endian.
func AppendEpochs(b []byte, epochs []kafka.EpochOffset) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(len(epochs)))
	for _, e := range epochs {
		b = binary.LittleEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.LittleEndian.AppendUint64(b, uint64(e.Offset))
	}
	return b
}

// ReadEpochs is the inverse of AppendEpochs. It fails if there are more than limit epochs.
func ReadEpochs(c *cursor.Cursor, limit uint32) (epochs []kafka.EpochOffset) {
	n := c.Uint32()
	c.Require(n <= limit)
	for range c.Count(uint64(n), epochsEntrySize) {
		epochs = append(epochs, c.EpochOffset())
	}
	return epochs
}

func (l *Log) epochsPath() string { return path.Join(l.o.Dir, epochsName) }

// syncEpochs writes the history if it changed. A log without a directory has at most one entry,
// which the store keeps, so that empty partitions have no files. The caller holds l.maintenance.
func (l *Log) syncEpochs() error {
	return l.replaceIfDirty(l.epochsPath(), &l.mu.epochsDirty, func() []byte { return l.mu.epochs.encode(l.mu.generation) })
}

// writeFirstEpoch creates the file after the append at offset 0, without a sync. That spares the
// first checkpoint a replacement, with its two syncs, for each new partition. A power loss may
// leave the file missing or empty. Open then rebuilds the history from the batches, so the file
// needs a sync only after the first segment is sealed. If the file exists or cannot be written,
// the next sync replaces it as usual.
func (l *Log) writeFirstEpoch() {
	l.mu.Lock()
	if h := l.mu.epochs; !l.mu.epochsDirty || len(h) != 1 || h[0].Epoch != l.w.batches[0].LeaderEpoch() {
		l.mu.Unlock()
		return
	}
	content := l.mu.epochs.encode(l.mu.generation)
	l.mu.Unlock()
	file, err := l.o.FS.Create(l.epochsPath())
	if err != nil {
		return
	}
	_, err = file.WriteAt(content, 0)
	if errors.Join(err, file.Close()) == nil {
		l.mu.Lock()
		l.mu.epochsDirty = false // only the caller, which serializes changes, can have changed the history
		l.mu.Unlock()
	}
}

// syncFirstEpoch makes the file of writeFirstEpoch durable, once the log has damage. Without the
// file, Open could not prove the neighbours of a damaged batch intact, and would refuse its whole
// index interval from then on. The caller holds l.maintenance.
func (l *Log) syncFirstEpoch() error {
	l.mu.Lock()
	unsynced := len(l.mu.epochs) == 1 && l.mu.synced.Segment == 0
	l.mu.epochsDirty = l.mu.epochsDirty || unsynced
	l.mu.Unlock()
	if !unsynced {
		return nil
	}
	return l.syncEpochs()
}

// neverWritten reports whether content is what a crash leaves of writeFirstEpoch's file: a part of
// it, or zeros. The file's size tells that from the empty result for an unreadable file.
func (l *Log) neverWritten(content []byte) bool {
	const whole = epochsHeaderSize + epochsEntrySize + 4
	torn := len(content) < whole || bytes.Equal(content, make([]byte, whole))
	if _, _, err := decodeEpochs(content); err == nil || !torn {
		return false
	}
	info, err := l.o.FS.Stat(l.epochsPath())
	return err == nil && info.Size == int64(len(content))
}

// LastRecordEpoch returns the leader epoch of the last record of a log that is not open. ok is
// false if the log must be opened to find the epoch: the epoch file is missing, damaged, or not as
// of the checkpoint.
func LastRecordEpoch(fsys vfs.FS, dir string, c *Checkpoint) (epoch kafka.LeaderEpoch, ok bool) {
	epoch = epochHistory(RecordEpochs(fsys, dir, c)).at(c.EndOffset - 1)
	return epoch, epoch != kafka.NoLeaderEpoch
}

// RecordEpochs returns the leader epochs that begin before the end of a log that is not open. The
// result is empty if the log must be opened to find them; see LastRecordEpoch.
func RecordEpochs(fsys vfs.FS, dir string, c *Checkpoint) []kafka.EpochOffset {
	b, err := vfs.ReadFile(fsys, path.Join(dir, epochsName))
	if err != nil {
		return nil
	}
	h, generation, err := decodeEpochs(b)
	if err != nil || generation != c.Generation {
		return nil
	}
	if !describesEnd(h, Options{FS: fsys, Dir: dir, Checkpoint: c}) {
		return nil
	}
	return slices.DeleteFunc(h, func(e kafka.EpochOffset) bool { return e.Offset >= c.EndOffset })
}

// describesEnd reports whether the history agrees with the last batch of a log that is not open. An
// older copy of the file would make the replica name too early an epoch, and be truncated.
func describesEnd(h epochHistory, o Options) bool {
	l := newLog(o)
	s := l.newSegment(o.Checkpoint.Segment)
	_ = l.spliceLocked(0, 0, s) // one segment is in order
	defer func() { _ = l.Close() }()
	written, last, err := l.readIndexEnd(s, o.Checkpoint.Position)
	return err == nil && written > 0 && last.end() == o.Checkpoint.Position && !h.contradicts(s, &last, o.Checkpoint.LogStart)
}

// EndOfEpoch computes EndOffsetForEpoch from a given history. Models of logs in tests use it.
func EndOfEpoch(history []kafka.EpochOffset, epoch kafka.LeaderEpoch, logStart, logEnd kafka.Offset) kafka.EpochOffset {
	return epochHistory(history).endOf(epoch, logStart, logEnd)
}
