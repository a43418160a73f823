package format

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/remote/bucket"
)

const (
	// PackEntryBytes is the largest size of an entry's batches, unless it has a single larger one.
	PackEntryBytes = 4 << 20

	packsElement    = "/packs/"
	packFooterSize  = 48
	packSections    = 2 // index, ends: in this order after the batches
	packTailBytes   = 64 << 10
	packSectionsMax = 32 << 20 // bytes of a section, which has room for a million partitions
)

var packFormat = vfs.Format{Magic: "chronPCK", Version: 1, HeaderSize: packFooterSize - 4, Order: binary.BigEndian}

// PackObject is a pack in the bucket.
type PackObject struct {
	Key     string
	Cluster string // the cluster that wrote the pack
	Node    kafka.BrokerID
	Time    int64 // milliseconds since 1970; strictly increasing for the packs of a node
	Size    int64 // bytes
}

// PacksPrefix begins the keys of a cluster's packs.
func PacksPrefix(directory, cluster string) string { return directory + packsElement + cluster + "/" }

// PackPrefix begins the keys of a node's packs.
func PackPrefix(directory, cluster string, node kafka.BrokerID) string {
	return fmt.Sprintf("%s%010d/", PacksPrefix(directory, cluster), node)
}

// PackKey returns the key of a pack.
func PackKey(directory, cluster string, node kafka.BrokerID, millis int64) string {
	return fmt.Sprintf("%s%020d", PackPrefix(directory, cluster, node), millis)
}

// ParsePackKey parses the key of a pack; ok is false for every other key.
func ParsePackKey(key string) (o PackObject, ok bool) {
	directory, rest, ok := strings.Cut(key, packsElement)
	elements := strings.Split(rest, "/")
	if !ok || len(elements) != 3 {
		return PackObject{}, false
	}
	node, err1 := strconv.ParseInt(elements[1], 10, 32)
	millis, err2 := strconv.ParseInt(elements[2], 10, 64)
	o = PackObject{Key: key, Cluster: elements[0], Node: kafka.BrokerID(node), Time: millis}
	// only the canonical spelling is valid
	return o, err1 == nil && err2 == nil && PackKey(directory, o.Cluster, o.Node, millis) == key
}

// ListPacks returns the packs of a cluster in the order of their times.
func ListPacks(ctx context.Context, b bucket.Bucket, directory, cluster string) ([]PackObject, error) {
	var packs []PackObject
	for o, err := range b.List(ctx, PacksPrefix(directory, cluster), "") {
		if err != nil {
			return nil, err
		}
		if p, ok := ParsePackKey(o.Key); ok {
			p.Size = o.Size
			packs = append(packs, p)
		}
	}
	slices.SortStableFunc(packs, func(a, b PackObject) int { return cmp.Compare(a.Time, b.Time) })
	return packs, nil
}

// Pack is the index of a pack: everything but its batches.
type Pack struct {
	Cluster string // the cluster that wrote the pack
	Node    kafka.BrokerID
	Written int64       // milliseconds since 1970: records that were committed later are not in it
	Bytes   int64       // of record batches, with which the object begins
	Entries []PackEntry // ascending by partition, then by offset; their batches follow one another
	Ends    []PackEnd   // ascending by partition
}

// PackEntry describes batches of a partition in a pack.
type PackEntry struct {
	Partition    kafka.TopicPartition
	LeaderEpoch  kafka.LeaderEpoch // of the leader that wrote the pack
	Start, End   kafka.Offset      // a log that ends at Start ends at End after them, even if there are gaps
	Position     int64             // bytes
	Length       int64             // bytes
	CRC          uint32            // CRC-32C of the bytes
	MaxTimestamp int64             // milliseconds since 1970; -1 if there is none
	Markers      []PackMarker      // ascending
}

// PackMarker is a transaction marker among the batches of an entry.
type PackMarker struct {
	Offset        kafka.Offset
	ProducerID    kafka.ProducerID
	ProducerEpoch kafka.ProducerEpoch
	Commit        bool
}

// PackEnd describes which records of a partition are in packs. Only the ends in a node's newest
// pack are current.
type PackEnd struct {
	Partition   kafka.TopicPartition
	LeaderEpoch kafka.LeaderEpoch // in which the node leads the partition, or led it last
	LogStart    kafka.Offset      // of the whole log, including the records in the bucket
	// Each record in [Start, End) is in a pack, possibly of an earlier leader, or in the tier of
	// the newest backup.
	Start, End kafka.Offset
	// HighWatermark is at least End. The records between End and HighWatermark are not published
	// yet.
	HighWatermark kafka.Offset
}

// OpenPack reads the end of a pack of size bytes.
func OpenPack(r io.ReaderAt, size int64) (*Pack, error) {
	if size < packFooterSize {
		return nil, fmt.Errorf("an object of %d bytes is not a pack", size)
	}
	tail, err := readTail(r, size, nil, min(size, packTailBytes))
	if err != nil {
		return nil, err
	}
	p, sections, err := decodePackFooter(tail[len(tail)-packFooterSize:], size)
	if err != nil {
		return nil, err
	}
	if tail, err = readTail(r, size, tail, size-p.Bytes); err != nil {
		return nil, err
	}
	index, ends := tail[:sections[0].length], tail[sections[0].length:][:sections[1].length]
	if crc32c.Sum(index) != sections[0].crc || crc32c.Sum(ends) != sections[1].crc {
		return nil, errors.New("checksum mismatch in the sections of a pack")
	}
	if err := errors.Join(p.decodeIndex(index), p.decodeEnds(ends)); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *Pack) encodeFooter(sections [packSections]section) []byte {
	be := binary.BigEndian
	b := append(make([]byte, 0, packFooterSize), packFormat.Magic...)
	b = be.AppendUint16(b, packFormat.Version)
	b = append(b, 0, 0)
	b = be.AppendUint64(b, uint64(p.Written))
	b = be.AppendUint64(b, uint64(p.Bytes))
	for _, s := range sections {
		b = be.AppendUint32(b, s.length)
		b = be.AppendUint32(b, s.crc)
	}
	return packFormat.Seal(b)
}

func decodePackFooter(b []byte, size int64) (*Pack, [packSections]section, error) {
	var sections [packSections]section
	c, err := packFormat.Open(b)
	if err != nil {
		return nil, sections, fmt.Errorf("footer: %w", err)
	}
	c.Skip(2)
	p := &Pack{Written: c.Int64(), Bytes: c.Int64()}
	total := int64(packFooterSize)
	for i := range sections {
		sections[i] = section{c.Uint32(), c.Uint32()}
		if sections[i].length > packSectionsMax {
			return nil, sections, fmt.Errorf("footer: a section has %d bytes, limit %d", sections[i].length, packSectionsMax)
		}
		total += int64(sections[i].length)
	}
	if p.Bytes < 0 || p.Written < 0 || p.Bytes != size-total {
		return nil, sections, fmt.Errorf("footer: %d bytes of records do not fit a pack of %d bytes", p.Bytes, size)
	}
	return p, sections, nil
}

// Check returns why b is not the content of an entry; nil if it is.
func (e *PackEntry) Check(b []byte) error {
	if int64(len(b)) != e.Length || crc32c.Sum(b) != e.CRC {
		return fmt.Errorf("checksum mismatch in the %d bytes from position %d", e.Length, e.Position)
	}
	for next := e.Start; len(b) > 0; {
		at := e.Position + e.Length - int64(len(b))
		batch, rest, err := record.Next(b)
		if err != nil {
			return fmt.Errorf("position %d: %w", at, err)
		}
		if batch.BaseOffset() < next || batch.LastOffsetDelta() < 0 || batch.NextOffset() > e.End || !batch.VerifyCRC() {
			return fmt.Errorf("damaged record batch at position %d", at)
		}
		next, b = batch.NextOffset(), rest
	}
	return nil
}
