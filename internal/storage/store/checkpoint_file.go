package store

import (
	"encoding/binary"
	"errors"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// checkpoint is the content of the file "checkpoint" (format-checkpoint.md): the
// start of replay and the synced state of every partition.
//
// A checkpoint lets the WAL reuse its files. It takes the WAL's durable end, say LSN 9000, syncs
// the segments of all dirty partitions, and records 9000 as the start of replay. Only then are the
// records below 9000 released. If a truncation was logged at 8990 and is not applied yet, replay
// starts at or before 8990 instead. Otherwise a crash would skip the truncation, and the truncated
// records would come back.
type checkpoint struct {
	clean      bool     // written by a clean shutdown: there is nothing to replay unless the WAL continues after it
	stamp      [16]byte // of the process that has stopped cleanly; see Store.SetStamp
	from       wal.LSN  // the first record to replay
	partitions []checkpointEntry
	carries    bool       // the records of pending partitions go into carried, and can leave the WAL
	carried    []gathered // records from before the start of replay; see recover_pending.go
	damaged    bool       // it was read from the intact copy in a damaged file
}

type checkpointEntry struct {
	id kafka.TopicPartition
	partitionState
}

const (
	checkpointHeadSize  = 8 + 4 + 4 + 8 + 8
	checkpointEntrySize = 16 + 4 + 8 + stateSize + 4 + 8
)

var checkpointFormat = vfs.Format{
	Magic: "CHRNCKPT", Version: 1, HeaderSize: checkpointHeadSize, Order: binary.LittleEndian,
}

// stampedFormat adds the stamp, and log.Checkpoint.Listed for each partition.
var stampedFormat = vfs.Format{
	Magic: checkpointFormat.Magic, Version: 2, HeaderSize: checkpointHeadSize, Order: binary.LittleEndian,
}

// copyGap separates the two copies in a file of carryingFormat, so that no sector has bytes of
// both.
const copyGap = 4 << 10

const oneCopyDamaged = "one of the checkpoint's two copies is damaged; a start replaces it. Check the disk"

// copyBytes returns the size of each copy in such a file.
func copyBytes(file int64) int64 { return max(file-copyGap-4, 0) / 2 }

// carryingFormat adds checkpoint.carried to stampedFormat. All partitions need the checkpoint, so
// the file has it twice. Its own checksum at the end lets earlier releases tell the format from
// damage.
var carryingFormat = vfs.Format{
	Magic: checkpointFormat.Magic, Version: 3, HeaderSize: checkpointHeadSize, Order: binary.LittleEndian,
}

func (c *checkpoint) encode() []byte {
	format := &checkpointFormat
	listed := func(e checkpointEntry) bool { return e.synced.Listed > 0 }
	if c.stamp != [16]byte{} || slices.ContainsFunc(c.partitions, listed) {
		format = &stampedFormat
	}
	if c.carries {
		format = &carryingFormat
	}
	size := checkpointHeadSize + len(c.stamp) + len(c.partitions)*(checkpointEntrySize+8) + 4
	for _, records := range c.carried {
		size += len(records)
	}
	b := make([]byte, 0, size)
	b = append(b, format.Magic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(format.Version))
	if format != &checkpointFormat {
		b = append(b, c.stamp[:]...)
	}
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
		if format != &checkpointFormat {
			b = binary.LittleEndian.AppendUint64(b, uint64(e.synced.Listed))
		}
	}
	for _, records := range c.carried {
		b = append(b, records...)
	}
	b = format.Seal(b)
	if c.carries {
		b = format.Seal(slices.Concat(b, make([]byte, copyGap), b))
	}
	return b
}

func decodeCheckpoint(b []byte) (*checkpoint, error) {
	switch {
	case checkpointFormat.Check(b) == nil:
		return decodeCopy(&checkpointFormat, b)
	case carryingFormat.Check(b) == nil:
		return decodeCopy(&carryingFormat, b[:copyBytes(int64(len(b)))])
	}
	return decodeCopy(&stampedFormat, b)
}

func decodeCopy(format *vfs.Format, b []byte) (*checkpoint, error) {
	in, err := format.Open(b)
	if err != nil {
		return nil, err
	}
	in.Skip(2)
	var stamp [16]byte
	if format != &checkpointFormat {
		stamp = in.ID()
	}
	c := &checkpoint{stamp: stamp, clean: in.Uint32() == 1, from: wal.LSN(in.Uint64())}
	c.partitions = make([]checkpointEntry, in.Count(in.Uint64(), checkpointEntrySize))
	if in.Err() != nil || c.from == 0 {
		return nil, errors.New("number of partitions or first WAL record out of range")
	}
	for i := range c.partitions {
		e := &c.partitions[i]
		e.id, e.created, e.synced, e.epoch = in.TopicPartition(), wal.LSN(in.Uint64()), readState(&in), in.EpochOffset()
		if format != &checkpointFormat {
			e.synced.Listed = in.Offset()
		}
	}
	if format == &carryingFormat {
		c.carries, c.carried = true, []gathered{in.Rest()}
	}
	if in.Done() != nil {
		return nil, errors.New("the checkpoint's number of partitions does not match its file size")
	}
	return c, nil
}

func (c *checkpoint) write(fsys vfs.FS, dir string) error {
	return vfs.ReplaceFile(fsys, path.Join(dir, checkpointName), c.encode())
}

// readCheckpoint falls back on an intact copy in a damaged file.
func readCheckpoint(fsys vfs.FS, dir string) (*checkpoint, error) {
	c, damage := readSmall(fsys, dir, checkpointName, decodeCheckpoint)
	if !errors.Is(damage, errDamaged) {
		return c, damage
	}
	file, err := fsys.Open(path.Join(dir, checkpointName))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	b := make([]byte, copyBytes(size))
	for _, at := range []int{0, len(b) + copyGap} {
		if _, err := file.ReadAt(b, int64(at)); err != nil {
			continue
		}
		if c, err := decodeCopy(&carryingFormat, b); err == nil {
			c.damaged = true
			return c, nil
		}
	}
	return nil, damage
}
