package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// checkpoint is the content of the file "checkpoint" (docs/internals/format/checkpoint.md): the
// start of replay and the synced state of every partition.
//
// A checkpoint lets the WAL reuse its files. It takes the WAL's durable end, say LSN 9000, syncs
// the segments of all dirty partitions, and records 9000 as the start of replay. Only then are the
// records below 9000 released. If a truncation was logged at 8990 and is not applied yet, replay
// starts at or before 8990 instead. Otherwise a crash would skip the truncation, and the truncated
// records would come back.
type checkpoint struct {
	clean      bool    // written by a clean shutdown: there is nothing to replay unless the WAL continues after it
	from       wal.LSN // the first record to replay
	partitions []checkpointEntry
}

type checkpointEntry struct {
	id kafka.TopicPartition
	partitionState
}

const (
	checkpointHeadSize  = 8 + 4 + 4 + 8 + 8
	checkpointEntrySize = 16 + 4 + 8 + stateSize + 4 + 8
)

var checkpointFormat = vfs.Format{Magic: "CHRNCKPT", Version: 1, HeaderSize: checkpointHeadSize, Order: binary.LittleEndian}

func (c *checkpoint) encode() []byte {
	b := make([]byte, 0, checkpointHeadSize+len(c.partitions)*checkpointEntrySize+4)
	b = append(b, checkpointFormat.Magic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(checkpointFormat.Version))
	flags := uint32(0)
	if c.clean {
		flags = 1
	}
	b = binary.LittleEndian.AppendUint32(b, flags)
	b = binary.LittleEndian.AppendUint64(b, uint64(c.from))
	b = binary.LittleEndian.AppendUint64(b, uint64(len(c.partitions)))
	for i := range c.partitions {
		e := &c.partitions[i]
		b = append(b, e.id.Topic[:]...)
		b = binary.LittleEndian.AppendUint32(b, uint32(e.id.Partition))
		b = binary.LittleEndian.AppendUint64(b, uint64(e.created))
		b = appendState(b, e.synced)
		b = binary.LittleEndian.AppendUint32(b, uint32(e.epoch.Epoch))
		b = binary.LittleEndian.AppendUint64(b, uint64(e.epoch.Offset))
	}
	return checkpointFormat.Seal(b)
}

func decodeCheckpoint(b []byte) (*checkpoint, error) {
	in, err := checkpointFormat.Open(b)
	if err != nil {
		return nil, err
	}
	in.Skip(2)
	c := &checkpoint{clean: in.Uint32() == 1, from: wal.LSN(in.Uint64())}
	c.partitions = make([]checkpointEntry, in.Count(in.Uint64(), checkpointEntrySize))
	if in.Err() != nil || c.from == 0 {
		return nil, errors.New("number of partitions or first WAL record out of range")
	}
	for i := range c.partitions {
		e := &c.partitions[i]
		e.id, e.created, e.synced, e.epoch = in.TopicPartition(), wal.LSN(in.Uint64()), readState(&in), in.EpochOffset()
	}
	if in.Done() != nil {
		return nil, errors.New("partitions do not fit the size of the file")
	}
	return c, nil
}

func readCheckpoint(fsys vfs.FS, dir string) (*checkpoint, error) {
	name := path.Join(dir, checkpointName)
	b, err := vfs.ReadFile(fsys, name)
	if err != nil {
		return nil, err
	}
	c, err := decodeCheckpoint(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return c, nil
}

// writeCheckpoint writes a checkpoint whose replay starts at from, or earlier if a change is logged
// but not applied yet. Everything below from is synced.
func (s *Store) writeCheckpoint(from wal.LSN) error {
	logged := s.sinceCheckpoint.Load()
	// After a clean start the WAL has no file until something is logged.
	c := checkpoint{from: from, clean: from == s.cleanStart}
	s.mu.Lock()
	creating := s.mu.creatingFrom
	s.mu.Unlock()
	if creating != 0 {
		c.from, c.clean = min(c.from, creating), c.clean && creating >= c.from
	}
	all := s.Partitions()
	c.partitions = make([]checkpointEntry, 0, len(all))
	for _, p := range all {
		p.checkpointInto(&c, from)
	}
	if err := vfs.ReplaceFile(s.o.FS, path.Join(s.o.Dir, checkpointName), c.encode()); err != nil {
		return err
	}
	s.noteCheckpoints(&c)
	s.sinceCheckpoint.Add(-logged)
	s.checkpoints.Add(1)
	s.wal.Release(c.from)
	return nil
}

// checkpointInto adds the partition to a checkpoint whose replay begins at start. It must read
// changeFrom before the log's state, or it could miss a change that is applied in between.
func (p *Partition) checkpointInto(c *checkpoint, start wal.LSN) {
	p.mu.Lock()
	from, st := p.mu.changeFrom, p.mu.state
	p.mu.Unlock()
	if p.deleting.Load() || st.created >= start {
		return // the WAL has the partition's creation or deletion from start on
	}
	if from != 0 {
		c.from = min(c.from, from)
	}
	if l := p.log.Load(); l != nil {
		st.synced = l.Synced()
		// Epochs that started after the synced end are in the WAL.
		st.epoch = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch}
		for _, e := range l.Epochs() {
			if e.Offset <= st.synced.EndOffset {
				st.epoch = e
			}
		}
	}
	c.partitions = append(c.partitions, checkpointEntry{p.id, st})
}
