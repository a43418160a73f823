package format

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/remote/bucket"
)

const (
	// PackEntryBytes limits the total size of the batches of one [PackEntry]. Only an entry with a
	// single batch may exceed it.
	PackEntryBytes = 4 << 20

	packsElement    = "/packs/"
	packFooterSize  = 48
	packSections    = 2 // the sections with entries and with ends, in this order after the batches
	packTailBytes   = 64 << 10
	packSectionsMax = 32 << 20 // the size limit of a section; enough for a million partitions
)

// packFormat returns the format of a pack's footer. Only the ends of version 2 have lineages.
func packFormat(lineages bool) *vfs.Format {
	f := &vfs.Format{Magic: "chronPCK", Version: 1, HeaderSize: packFooterSize - 4, Order: binary.BigEndian}
	if lineages {
		f.Version = 2
	}
	return f
}

// PackObject identifies a pack in the bucket: an object with the newest batches of the partitions
// that one node leads.
type PackObject struct {
	Key     string
	Cluster string // the cluster that wrote the pack
	Node    kafka.BrokerID
	Time    int64 // milliseconds since 1970; strictly increasing for the packs of a node
	Size    int64 // bytes
}

// AllPacksPrefix returns the key prefix of the packs of all clusters that have owned a directory.
func AllPacksPrefix(directory string) string { return directory + packsElement }

// PacksPrefix returns the key prefix of a cluster's packs.
func PacksPrefix(directory, cluster string) string { return AllPacksPrefix(directory) + cluster + "/" }

// PackPrefix returns the key prefix of a node's packs.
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

// Pack is the index of a pack, an object with the newest batches of the partitions that one node
// leads. It has everything but the batches.
type Pack struct {
	Cluster string // the cluster that wrote the pack
	Node    kafka.BrokerID
	Written int64       // milliseconds since 1970: records that were committed later are not in it
	Bytes   int64       // the size of the record batches at the start of the object
	Entries []PackEntry // ascending by partition, then by offset; their batches follow one another
	Ends    []PackEnd   // ascending by partition

	lineages bool // see packFormat
}

// PackEntry describes batches of a partition in a pack.
type PackEntry struct {
	Partition    kafka.TopicPartition
	LeaderEpoch  kafka.LeaderEpoch // the epoch of the leader that wrote the pack
	Start, End   kafka.Offset      // appending the batches takes a log's end from Start to End, even if they have gaps
	Position     int64             // the byte position of the batches in the object
	Length       int64             // the size of the batches in bytes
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
	LeaderEpoch kafka.LeaderEpoch // the epoch in which the node leads the partition, or last led it
	LogStart    kafka.Offset      // the start of the whole log, including the records in the bucket
	// Each record in [Start, End) is in a pack, possibly of an earlier leader, or in an uploaded
	// segment that the newest metadata backup lists.
	Start, End kafka.Offset
	// HighWatermark is at least End. The records between End and HighWatermark are not published
	// yet.
	HighWatermark kafka.Offset
	// Lineage has the leader epochs of the writer's log, from the record before Start and before
	// the pack's entries on. It is empty without compat.Lineages.
	Lineage Epochs
}

// Equal reports whether two ends say the same.
func (e PackEnd) Equal(other PackEnd) bool {
	return e.Partition == other.Partition && e.LeaderEpoch == other.LeaderEpoch && e.LogStart == other.LogStart &&
		e.Start == other.Start && e.End == other.End && e.HighWatermark == other.HighWatermark &&
		slices.Equal(e.Lineage, other.Lineage)
}

// OpenPack reads the index at the end of a pack. size is the pack's size in bytes.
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
	footer := packFormat(p.lineages)
	b := append(footer.Begin(0), 0, 0)
	b = be.AppendUint64(b, uint64(p.Written))
	b = be.AppendUint64(b, uint64(p.Bytes))
	for _, s := range sections {
		b = be.AppendUint32(b, s.length)
		b = be.AppendUint32(b, s.crc)
	}
	return footer.Seal(b)
}

func decodePackFooter(b []byte, size int64) (*Pack, [packSections]section, error) {
	var sections [packSections]section
	lineages := binary.BigEndian.Uint16(b[8:]) > 1
	c, err := packFormat(lineages).Open(b)
	if err != nil {
		return nil, sections, fmt.Errorf("footer: %w", err)
	}
	c.Skip(2)
	p := &Pack{Written: c.Int64(), Bytes: c.Int64(), lineages: lineages}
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

// Both sections of a pack list partitions by topic: the topic's ID, the number of items, and for
// each item the distance of its partition from the previous item's partition. Numbers are varints.

var errPackSection = errors.New("a section of the pack is malformed")

// appendTopics appends items, which are sorted by partition.
func appendTopics[T any](b []byte, items []T, partition func(*T) kafka.TopicPartition, encode func([]byte, *T) []byte) []byte {
	for len(items) > 0 {
		topic := partition(&items[0]).Topic
		n := 1
		for n < len(items) && partition(&items[n]).Topic == topic {
			n++
		}
		b = append(b, topic[:]...)
		b = binary.AppendUvarint(b, uint64(n))
		last := int32(0)
		for i := range items[:n] {
			index := partition(&items[i]).Partition
			b = binary.AppendUvarint(b, uint64(index-last))
			b = encode(b, &items[i])
			last = index
		}
		items = items[n:]
	}
	return b
}

// packDecoder reads the numbers of a section, each within its range.
type packDecoder struct{ cursor.Cursor }

// number reads an unsigned varint of at most limit.
func (d *packDecoder) number(limit uint64) uint64 {
	if v := d.Uvarint(); v <= limit {
		return v
	}
	d.Fail(cursor.ErrInvalid)
	return 0
}

func (d *packDecoder) offset() kafka.Offset { return kafka.Offset(d.number(math.MaxInt64)) }

// after reads an offset that is stored as its distance from another offset.
func (d *packDecoder) after(o kafka.Offset) kafka.Offset {
	return o + kafka.Offset(d.number(uint64(math.MaxInt64-o)))
}

func (d *packDecoder) epoch() kafka.LeaderEpoch { return kafka.LeaderEpoch(d.number(math.MaxInt32)) }

func (d *packDecoder) lineage() (all Epochs) {
	last := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: kafka.NoOffset}
	for n := d.number(math.MaxInt64); n > 0 && d.Err() == nil; n-- {
		e := kafka.EpochOffset{Epoch: d.epoch(), Offset: d.offset()}
		d.Require(e.Epoch > last.Epoch && e.Offset > last.Offset)
		all = append(all, e)
		last = e
	}
	return all
}

// topics is the inverse of appendTopics. item reads what follows the partition.
func (d *packDecoder) topics(item func(kafka.TopicPartition)) error {
	var before kafka.TopicPartition
	for first := true; d.Len() > 0; first = false {
		p := kafka.TopicPartition{Topic: d.ID()}
		if !first && p.Compare(kafka.TopicPartition{Topic: before.Topic}) <= 0 {
			return fmt.Errorf("%w: the topics are not ascending", errPackSection)
		}
		n := d.number(math.MaxInt64)
		if n == 0 {
			return errPackSection
		}
		for ; n > 0 && d.Err() == nil; n-- {
			p.Partition += int32(d.number(uint64(math.MaxInt32 - p.Partition)))
			item(p)
		}
		before = p
	}
	if d.Err() != nil {
		return errPackSection
	}
	return nil
}

func (p *Pack) encodeIndex() []byte {
	b := binary.AppendUvarint(nil, uint64(p.Node))
	b = binary.AppendUvarint(b, uint64(len(p.Cluster)))
	b = append(b, p.Cluster...)
	return appendTopics(b, p.Entries, func(e *PackEntry) kafka.TopicPartition { return e.Partition }, func(b []byte, e *PackEntry) []byte {
		b = binary.AppendUvarint(b, uint64(e.LeaderEpoch))
		b = binary.AppendUvarint(b, uint64(e.Start))
		b = binary.AppendUvarint(b, uint64(e.End-e.Start))
		b = binary.AppendUvarint(b, uint64(e.Length))
		b = binary.BigEndian.AppendUint32(b, e.CRC)
		b = binary.AppendVarint(b, e.MaxTimestamp)
		b = binary.AppendUvarint(b, uint64(len(e.Markers)))
		for _, m := range e.Markers {
			b = binary.AppendUvarint(b, uint64(m.Offset-e.Start))
			b = binary.AppendUvarint(b, uint64(m.ProducerID))
			b = binary.AppendUvarint(b, uint64(m.ProducerEpoch))
			commit := uint64(0)
			if m.Commit {
				commit = 1
			}
			b = binary.AppendUvarint(b, commit)
		}
		return b
	})
}

func (p *Pack) decodeIndex(b []byte) error {
	d := packDecoder{cursor.BigEndian(b)}
	p.Node = kafka.BrokerID(d.number(math.MaxInt32))
	p.Cluster = string(d.Bytes(int(d.number(math.MaxUint8))))
	position, ok := int64(0), true
	err := d.topics(func(at kafka.TopicPartition) {
		e := PackEntry{Partition: at, LeaderEpoch: d.epoch(), Start: d.offset(), Position: position}
		e.End = d.after(e.Start)
		e.Length = int64(d.number(uint64(p.Bytes - position)))
		e.CRC = d.Uint32()
		e.MaxTimestamp = d.Varint()
		for n := d.number(math.MaxInt64); n > 0 && d.Err() == nil; n-- {
			e.Markers = append(e.Markers, PackMarker{Offset: d.after(e.Start), ProducerID: kafka.ProducerID(d.number(math.MaxInt64)),
				ProducerEpoch: kafka.ProducerEpoch(d.number(math.MaxInt16)), Commit: d.number(1) == 1})
		}
		if n := len(p.Entries); e.Length == 0 || e.End == e.Start || n > 0 && p.Entries[n-1].Partition == at && p.Entries[n-1].End > e.Start {
			ok = false
		}
		position += e.Length
		p.Entries = append(p.Entries, e)
	})
	if err == nil && (!ok || position != p.Bytes) {
		err = fmt.Errorf("%w: its entries do not fit %d bytes of records", errPackSection, p.Bytes)
	}
	return err
}

func (p *Pack) encodeEnds() []byte {
	return appendTopics(nil, p.Ends, func(e *PackEnd) kafka.TopicPartition { return e.Partition }, func(b []byte, e *PackEnd) []byte {
		b = binary.AppendUvarint(b, uint64(e.LeaderEpoch))
		b = binary.AppendUvarint(b, uint64(e.LogStart))
		b = binary.AppendUvarint(b, uint64(e.Start))
		b = binary.AppendUvarint(b, uint64(e.End-e.Start))
		b = binary.AppendUvarint(b, uint64(e.HighWatermark-e.End))
		if p.lineages {
			b = binary.AppendUvarint(b, uint64(len(e.Lineage)))
		}
		for _, x := range e.Lineage {
			b = binary.AppendUvarint(b, uint64(x.Epoch))
			b = binary.AppendUvarint(b, uint64(x.Offset))
		}
		return b
	})
}

func (p *Pack) decodeEnds(b []byte) error {
	d := packDecoder{cursor.BigEndian(b)}
	ok := true
	err := d.topics(func(at kafka.TopicPartition) {
		e := PackEnd{Partition: at, LeaderEpoch: d.epoch(), LogStart: d.offset(), Start: d.offset()}
		e.End = d.after(e.Start)
		e.HighWatermark = d.after(e.End)
		if p.lineages {
			e.Lineage = d.lineage()
		}
		if n := len(p.Ends); n > 0 && p.Ends[n-1].Partition == at {
			ok = false
		}
		p.Ends = append(p.Ends, e)
	})
	if err == nil && !ok {
		err = fmt.Errorf("%w: a partition is listed twice", errPackSection)
	}
	return err
}
